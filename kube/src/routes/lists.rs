//! Lists of leases, which are encoded lease by lease. A short list is answered as a whole, and a long one piece by piece
//! while it is read, so that no number of leases takes much memory.

use bytes::Bytes;
use futures::stream;
use serde_json::{Value, json};
use tenure_lease::Lease;

use super::{
    answer::{Answer, Wishes, with_type},
    body::{Body, BodyError, Gzip, streamed},
    call::Call,
};
use crate::{
    Failure, errors,
    media::{BodyFormat, Shape},
    object,
    protobuf::List,
    selection::Found,
    store::{ListedAt, Store, StoreError},
    table::Now,
    yaml,
};

/// The size at which a list is sent piece by piece, and at which each piece is sent.
const PIECE_BYTES: usize = 256 << 10;

/// The memory of a list that is being sent, beside its first piece: the next piece, and the state of the compression.
const SENDING_BYTES: usize = 3 * PIECE_BYTES;

/// The size at which a page ends, whatever its limit.
const PAGE_BYTES: usize = 1 << 20;

/// The greatest size of a list in protobuf, which has its length in front and thus cannot be sent piece by piece.
const PROTOBUF_BYTES: usize = 32 << 20;

/// The encoded items of a list.
struct Items {
    wishes: Wishes,
    now: Now,
    count: usize,
    text: Vec<u8>,
    protobuf: Option<List>,
    /// Compresses the pieces of a long list.
    gzip: Option<Gzip>,
    /// The piece of a long list that can be sent.
    ready: Vec<u8>,
}

impl Items {
    fn new(wishes: Wishes, now: Now) -> Self {
        let list = match wishes.view.media.shape {
            Shape::Metadata(version) => List::new("PartialObjectMetadataList", version),
            _ => List::new("LeaseList", object::API_VERSION),
        };
        let protobuf = (wishes.view.media.format == BodyFormat::Protobuf).then_some(list);
        Self { wishes, now, count: 0, text: Vec::new(), protobuf, gzip: None, ready: Vec::new() }
    }

    fn push(&mut self, lease: &Lease) {
        let view = &self.wishes.view;
        if let Some(list) = &mut self.protobuf {
            if view.media.shape != Shape::Whole || list.push_lease(lease, view.expired_holder).is_none() {
                list.push(&view.item(lease, self.now));
            }
        } else if view.media.format == BodyFormat::Yaml {
            self.text.extend_from_slice(yaml::write(&Value::Array(vec![view.item(lease, self.now)])).as_bytes());
        } else {
            if self.count > 0 {
                self.text.push(b',');
            }
            match view.media.shape {
                Shape::Whole => object::write_json_item(lease, view.expired_holder, &mut self.text),
                _ => self.text.extend_from_slice(view.item(lease, self.now).to_string().as_bytes()),
            }
        }
        self.count += 1;
    }

    fn len(&self) -> usize {
        self.protobuf.as_ref().map_or(self.text.len(), List::len)
    }

    /// Makes the text so far ready to be sent.
    fn pack(&mut self) {
        let text = std::mem::take(&mut self.text);
        self.ready.extend(match &mut self.gzip {
            Some(gzip) => gzip.piece(&text),
            None => text,
        });
    }

    /// Returns the text before the first item and behind the last one.
    fn frame(&self, metadata: &Value) -> (String, &'static str) {
        let empty = self.wishes.view.empty_list(metadata);
        let is_yaml = self.wishes.view.media.format == BodyFormat::Yaml;
        let mut text = if is_yaml { yaml::write(&empty) } else { empty.to_string() };
        // The empty list of items is the last thing in the text. It stays only in YAML without items.
        let (end, tail) = match is_yaml {
            true if self.count == 0 => ("", ""),
            true => (" []\n", ""),
            false => ("]}", "]}\n"),
        };
        text.truncate(text.len() - end.len());
        if is_yaml && self.count > 0 {
            text.push('\n');
        }
        (text, tail)
    }

    /// Returns the whole list.
    fn finish(self, metadata: &Value) -> Vec<u8> {
        let (head, tail) = self.frame(metadata);
        if let Some(list) = self.protobuf {
            return list.finish(metadata);
        }
        let whole = [head.as_bytes(), &self.text, tail.as_bytes()].concat();
        if self.wishes.pretty
            && self.wishes.view.media.format == BodyFormat::Json
            && let Ok(list) = serde_json::from_slice(&whole)
        {
            return BodyFormat::Json.encode(&list, true);
        }
        whole
    }
}

/// The wishes of a client about a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListOptions {
    /// The revision that the list must have.
    pub(super) revision: Option<u64>,
    /// The greatest number of leases in the answer.
    pub(super) limit: Option<usize>,
    /// True if a page says how many leases are behind it.
    pub(super) counts_rest: bool,
}

/// Answers with the leases that were found. With a `limit`, the answer is a page, which says where the next one begins.
pub(super) async fn answer<S: Store>(
    call: &Call<S>,
    mut leases: Found<S>,
    options: ListOptions,
) -> Result<Answer, Failure> {
    let (media, limit) = (call.wishes.view.media, options.limit);
    let is_whole = limit.is_some() || media.format == BodyFormat::Protobuf;
    let max_bytes = match limit {
        Some(_) => PAGE_BYTES,
        None if media.format == BodyFormat::Protobuf => PROTOBUF_BYTES,
        None => PIECE_BYTES,
    };
    let mut items = Items::new(call.wishes, call.store.now());
    loop {
        let (before, max_count) = (items.len(), limit.unwrap_or(usize::MAX));
        let at;
        (items, at) = next(&mut leases, items, max_count, max_bytes.min(before + PIECE_BYTES), false).await?;
        call.count_memory(items.len() - before)?;
        let full = items.count >= max_count || items.len() >= max_bytes;
        if options.revision.is_some_and(|revision| revision != at.revision) {
            return Err(errors::expired(format!("only the leases at resource version {} are kept", at.revision)));
        }
        let rest = leases.rest();
        if rest.is_some() && !full {
            continue;
        }
        let mut metadata = json!({ "resourceVersion": at.revision.to_string() });
        match rest {
            Some(_) if !is_whole => {
                call.count_memory(SENDING_BYTES)?;
                return call.large(move || Answer::response(in_pieces(leases, items, &metadata))).await;
            }
            Some(_) if limit.is_none() => {
                return Err(errors::too_large(
                    "the list is too long for protobuf: request application/json, or use pagination",
                ));
            }
            Some(rest) => {
                metadata["continue"] = rest.page_token.into();
                if options.counts_rest {
                    metadata["remainingItemCount"] = rest.leases.into();
                }
            }
            None => {}
        }
        let is_short = items.count <= 1;
        let finish = move || Answer::bytes(items.finish(&metadata), media.content_type());
        return if is_short { Ok(finish()) } else { call.large(finish).await };
    }
}

/// Encodes the next leases. Returns the items, and the point at which they are listed.
async fn next<S: Store>(
    leases: &mut Found<S>,
    mut items: Items,
    limit: usize,
    max_bytes: usize,
    is_in_pieces: bool,
) -> Result<(Items, ListedAt), StoreError> {
    leases
        .visit(move |at, leases| {
            while items.count < limit
                && items.len() < max_bytes
                && let Some(lease) = leases.next()
            {
                items.push(&lease);
            }
            if is_in_pieces {
                items.pack();
            }
            (items, at)
        })
        .await
}

/// A list that is sent piece by piece.
struct Pieces<S: Store> {
    leases: Found<S>,
    /// The items that are not sent.
    items: Items,
    /// The text behind the last item.
    tail: &'static str,
}

/// Returns a response that sends a list while it is read. `items` are the first ones.
fn in_pieces<S: Store>(leases: Found<S>, mut items: Items, metadata: &Value) -> http::Response<Body> {
    let (head, tail) = items.frame(metadata);
    items.text.splice(..0, head.into_bytes());
    let wishes = items.wishes;
    items.gzip = wishes.gzip.then(Gzip::new);
    items.pack();
    let pieces = stream::unfold(Some(Pieces { leases, items, tail }), |pieces| async move {
        match pieces?.next().await {
            Ok((piece, rest)) => Some((Ok(piece), rest)),
            Err(error) => Some((Err(BodyError::from(error)), None)),
        }
    });
    with_type(streamed(pieces), wishes.view.media.content_type(), wishes.gzip)
}

impl<S: Store> Pieces<S> {
    /// Returns the next piece, and what comes after it.
    async fn next(mut self) -> Result<(Bytes, Option<Self>), StoreError> {
        if self.items.ready.is_empty() && self.leases.rest().is_some() {
            (self.items, ..) = next(&mut self.leases, self.items, usize::MAX, PIECE_BYTES, true).await?;
        }
        let mut piece = std::mem::take(&mut self.items.ready);
        if self.leases.rest().is_some() {
            return Ok((piece.into(), Some(self)));
        }
        self.items.text.extend_from_slice(self.tail.as_bytes());
        self.items.pack();
        piece.append(&mut self.items.ready);
        piece.extend(self.items.gzip.map(Gzip::end).unwrap_or_default());
        Ok((piece.into(), None))
    }
}
