//! Changes of leases as they happen. A watch resumes on another replica when one fails, without gaps and without
//! repeats, or fails with an error that says to list again.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tenure_proto::v1::{Event, WatchRequest, WatchResponse};
use tonic::{Status, Streaming};

use crate::{
    base::{
        clock::Readings,
        code::Code,
        error::{Error, Failure},
    },
    raw::client::RawClient,
    transport::{
        retry::{Call, Effect, Retry, next_message},
        shared::{Transport, lease_service},
    },
};

/// The longest silence of a stream that works. Bookmarks come every 5 s, so a stream that is silent for longer
/// is dead, whatever its connection says.
const MAX_SILENCE: Duration = Duration::from_secs(8);
/// The time to find another replica before a watch reports that it has lost contact.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The time from the last response to that report. A watch that was paused still gets the rest after a silence.
const MAX_CONTACT_TIME: Duration = Duration::from_secs(12);
const MIN_REPORT_DELAY: Duration = MAX_CONTACT_TIME.saturating_sub(MAX_SILENCE);
/// The pause after a replica has said that it is stale.
const STALE_DELAY: Duration = Duration::from_millis(200);

/// A watch that returns the generated protobuf messages. It reconnects automatically.
#[derive(Debug)]
pub struct WatchStream {
    transport: Arc<Transport>,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
    /// Set until the open stream brings an answer.
    fresh: bool,
    /// The time of the last message.
    heard: Readings,
    /// Set from an error until the next response.
    is_out_of_contact: bool,
    retry: Retry,
    /// The revision up to which everything was returned.
    seen: u64,
    /// The id of the cluster whose revisions those are. Empty until the first response.
    cluster_id: String,
    /// The initial state as far as it has arrived. It is returned as a whole, once the replica says that it is
    /// complete: a watch could not resume in the middle of it.
    initial: Vec<Event>,
    ready: VecDeque<WatchResponse>,
}

impl RawClient {
    /// Watches leases. Without `after_revision` or `send_initial`, the watch starts with the first change after this
    /// call returns.
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors). If `after_revision` has been compacted, [`WatchStream::next`]
    /// returns the error.
    pub async fn watch(&self, request: WatchRequest) -> Result<WatchStream, Error> {
        let mut watch = WatchStream::new(self, request);
        if watch.seen == 0 && !watch.request.send_initial {
            // The first answer tells the revision at which the watch begins, so that it resumes from there after a
            // reconnect.
            let first = watch.next().await?;
            if !first.events.is_empty() {
                watch.ready.push_front(first);
            }
        }
        Ok(watch)
    }
}

impl WatchStream {
    fn new(raw: &RawClient, request: WatchRequest) -> Self {
        let call = Call::new("watch", &request.namespace, &request.name, Effect::Read);
        let mut retry = Retry::new(raw.transport(), call, raw.transport().request_timeout);
        retry.begin_stream();
        let seen = request.after_revision;
        let transport = Arc::clone(raw.transport());
        let heard = transport.clock.readings();
        Self {
            transport,
            request,
            stream: None,
            fresh: true,
            heard,
            is_out_of_contact: false,
            retry,
            seen,
            cluster_id: String::new(),
            initial: Vec::new(),
            ready: VecDeque::new(),
        }
    }

    /// Returns the revision up to which all events have been returned.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.seen
    }

    /// Returns the next events, or a bookmark, which is a revision from which the watch can resume. This method is
    /// cancel safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Relist`] if the watch missed changes that have been compacted, or has reached another cluster.
    /// [`Error::NotApplied`] within 15 s after the watch loses contact with a quorum. The next call then resumes from
    /// the same revision, and returns as soon as contact is restored.
    pub async fn next(&mut self) -> Result<WatchResponse, Error> {
        loop {
            if let Some(answer) = self.ready.pop_front() {
                self.seen = newest(&answer).max(self.seen);
                return Ok(answer);
            }
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let answer = if self.fresh {
                self.retry.answer(self.retry.attempt_timeout(), next_message(stream)).await
            } else {
                self.retry.later_answer(self.retry.rest_of(MAX_SILENCE, self.heard), next_message(stream)).await
            };
            let is_stale = answer.as_ref().is_ok_and(|answer| answer.stale);
            let answer = if is_stale { Err(self.stale_failure()) } else { answer };
            match answer {
                Ok(answer) => {
                    self.fresh = false;
                    self.heard = self.transport.clock.readings();
                    self.retry.restart(self.transport.request_timeout);
                    self.retry.succeeded();
                    self.retry.note_answer();
                    self.check_cluster(&answer)?;
                    // After a bare bookmark the watch is up to date, so another replica remembers all that follows.
                    if answer.events.is_empty() && answer.bookmark != 0 && self.retry.is_left_behind() {
                        self.stream = None;
                    }
                    self.take(answer);
                }
                Err(failure) => {
                    self.stream = None;
                    if !self.fresh {
                        let left =
                            self.retry.rest_of(MAX_CONTACT_TIME, self.heard).clamp(MIN_REPORT_DELAY, REPORT_DELAY);
                        self.retry.restart(self.transport.request_timeout.min(left));
                    }
                    self.after(failure).await?;
                }
            }
        }
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Fails if a resumed watch has reached another cluster, in which the same revisions mean other changes.
    fn check_cluster(&mut self, answer: &WatchResponse) -> Result<(), Error> {
        let Some(id) = answer.header.as_ref().map(|header| &header.cluster_id) else { return Ok(()) };
        if self.seen == 0 || self.cluster_id.is_empty() {
            self.cluster_id.clone_from(id);
        } else if !id.is_empty() && *id != self.cluster_id {
            self.stream = None;
            let message =
                format!("the watch began in cluster {}, but has reached cluster {id}: list again", self.cluster_id);
            let failure = self.retry.failure(&Status::out_of_range(message));
            return Err(Error::Relist(Box::new(Failure { reason: Some("REVISION_UNKNOWN".into()), ..failure })));
        }
        Ok(())
    }

    fn stale_failure(&self) -> Failure {
        let failure = self.retry.failure(&Status::unavailable("the replica has no contact with a quorum"));
        Failure { reason: Some("NO_RAFT_LEADER".into()), retry_after: Some(STALE_DELAY), ..failure }
    }

    fn take(&mut self, mut answer: WatchResponse) {
        // A resumed stream has one response before it replays what was missed.
        let has_caught_up = answer.header.as_ref().is_none_or(|header| answer.bookmark >= header.revision);
        let ends_outage = has_caught_up && std::mem::take(&mut self.is_out_of_contact);
        if self.request.send_initial && self.seen == 0 {
            self.initial.append(&mut answer.events);
            if answer.bookmark != 0 {
                answer.events = std::mem::take(&mut self.initial);
                self.ready.push_back(answer);
            }
            return;
        }
        answer.events.retain(|event| event.revision > self.seen);
        if !answer.events.is_empty() || answer.bookmark > self.seen || ends_outage {
            self.ready.push_back(answer);
        }
    }

    async fn open(&mut self) -> Result<(), Error> {
        loop {
            let (channel, timeout) = self.retry.attempt();
            let mut request = self.request.clone();
            if self.seen != 0 {
                request.after_revision = self.seen;
                request.send_initial = false;
            }
            self.initial.clear();
            match self.retry.answer(timeout, lease_service(channel).watch(request)).await {
                Ok(answer) => {
                    self.stream = Some(answer.into_inner());
                    self.fresh = true;
                    return Ok(());
                }
                Err(failure) => self.after(failure).await?,
            }
        }
    }

    async fn after(&mut self, failure: Failure) -> Result<(), Error> {
        if failure.code == Code::OutOfRange {
            return Err(Error::Relist(Box::new(failure)));
        }
        let judged = self.retry.after(failure).await;
        if judged.is_err() {
            // The caller may go on, which is a new attempt with all its time.
            self.retry.succeeded();
            self.retry.restart(self.transport.request_timeout);
            self.is_out_of_contact = true;
        }
        judged
    }
}

/// Returns the revision after which a watch resumes without missing anything. The initial state comes in order of name,
/// so only its bookmark counts, and there always is one.
fn newest(answer: &WatchResponse) -> u64 {
    if answer.bookmark != 0 { answer.bookmark } else { answer.events.last().map_or(0, |event| event.revision) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    fn watch(request: WatchRequest) -> WatchStream {
        let client = Client::builder().endpoints(["a:1"]).seed(1).build().unwrap();
        WatchStream::new(client.raw_calls(), request)
    }

    fn events(revisions: &[u64], bookmark: u64) -> WatchResponse {
        WatchResponse {
            events: revisions.iter().map(|&revision| Event { revision, ..Default::default() }).collect(),
            bookmark,
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn changes_from_before_a_reconnect_are_not_repeated() {
        let mut watch = watch(WatchRequest { after_revision: 5, ..Default::default() });
        watch.take(events(&[4, 5, 6, 7], 0));
        let got: Vec<_> = watch.next().await.unwrap().events.iter().map(|event| event.revision).collect();
        assert_eq!((got, watch.revision()), (vec![6, 7], 7));
        watch.take(events(&[7], 7));
        assert!(watch.ready.is_empty());
        watch.take(events(&[], 9));
        assert_eq!((watch.next().await.unwrap().bookmark, watch.revision()), (9, 9));
    }

    #[tokio::test]
    async fn another_cluster_ends_a_watch_that_has_returned_something() {
        let from = |id: &str| {
            let header = tenure_proto::v1::ResponseHeader { cluster_id: id.into(), ..Default::default() };
            WatchResponse { header: Some(header), ..events(&[], 9) }
        };
        let mut watch = watch(WatchRequest { send_initial: true, ..Default::default() });
        watch.check_cluster(&from("first")).unwrap();
        watch.check_cluster(&from("second")).unwrap();
        watch.take(from("second"));
        watch.next().await.unwrap();
        watch.check_cluster(&from("second")).unwrap();
        assert!(matches!(watch.check_cluster(&from("first")), Err(Error::Relist(_))));
    }

    #[tokio::test]
    async fn initial_state_comes_as_a_whole_or_not_at_all() {
        let mut watch = watch(WatchRequest { send_initial: true, ..Default::default() });
        watch.take(events(&[30, 10], 0));
        assert!(watch.ready.is_empty());
        watch.take(events(&[20], 40));
        assert_eq!(watch.next().await.unwrap().events.len(), 3);
        assert_eq!(watch.revision(), 40);
    }
}
