//! Asks a replica about everything that `write.rs` has stored, and returns the answers as JSON.
//!
//! Time runs once the replica leads. Holds outlast the questions, and waiters keep their places for 10 s of it. What
//! depends on the moment of asking is replaced by words.

use std::ops::RangeInclusive;

use anyhow::Context as _;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Map, Value, json};
use tonic::{Response, Status};

use super::{
    Kind, PARTS, Revisions,
    endings::{self, DEAD_HOLDERS},
    write::{WAITERS, request, waiting},
};
use crate::{
    Api, api, clock,
    kube::{self, KubeApi},
    releases::Release,
    replica::Replica,
    v1,
    wait::soon,
};

/// The answers so far, by question.
struct Answers {
    api: Api,
    messages: DescriptorPool,
    all: Map<String, Value>,
    /// The wall clock before the first question, in seconds.
    begun: i64,
}

pub(super) async fn start_and_ask(
    replica: &mut Replica,
    release: &Release,
    kind: Kind,
    revisions: Revisions,
) -> anyhow::Result<Value> {
    let mut answers = Answers::of(&replica.api)?;
    replica.spawn()?;
    replica.ready().await?;
    let leases = answers.read(kind).await?;
    if release.version >= 4 {
        for namespace in PARTS {
            let path = format!("{}/kube", kube::leases(namespace));
            let (_, object) = KubeApi::new(&replica.kube.addr()).send("GET", &path, &Value::Null).await?;
            answers.all.insert(format!("kubernetes {namespace}"), object);
        }
    }
    answers.repeat_requests(release).await?;
    answers.histories(&leases).await?;
    let events = soon(events(&replica.api, revisions)).await;
    answers.note("events", "WatchResponse", events.context("a watch does not reach the last change")?)?;
    answers.renew(&leases, release).await?;
    Ok(answers.settled(revisions))
}

/// Asks a running replica about every lease with its holders, tokens and queue, and changes nothing.
pub(super) async fn read_leases(api: &Api, revisions: Revisions) -> anyhow::Result<Value> {
    let mut answers = Answers::of(api)?;
    answers.read(Kind::Killed).await?;
    Ok(answers.settled(revisions))
}

impl Answers {
    fn of(api: &Api) -> anyhow::Result<Self> {
        let messages = DescriptorPool::decode(v1::FILE_DESCRIPTOR_SET)?;
        Ok(Self { api: api.clone(), messages, all: Map::new(), begun: clock::wall_seconds() })
    }

    fn settled(self, revisions: Revisions) -> Value {
        let mut answers = Value::Object(self.all);
        settle("", &mut answers, revisions.last, &(self.begun..=clock::wall_seconds()));
        answers
    }

    /// Notes an answer, which is a message of this name or the code of an error.
    fn note(&mut self, question: &str, name: &str, answer: Result<impl Message, Status>) -> anyhow::Result<()> {
        let descriptor = self.messages.get_message_by_name(&format!("tenure.v1.{name}")).context("no such message")?;
        let answer = match answer {
            Ok(message) => serde_json::to_value(DynamicMessage::decode(descriptor, &message.encode_to_vec()[..])?)?,
            Err(status) => json!({"error": format!("{:?}", status.code())}),
        };
        self.all.insert(question.to_owned(), answer);
        Ok(())
    }

    /// Reads the cluster and every lease with its queue and its subleases. Returns the leases.
    async fn read(&mut self, kind: Kind) -> anyhow::Result<Vec<v1::Lease>> {
        let list = v1::ListRequest { all_namespaces: true, ..Default::default() };
        let list = self.api.lease.clone().list(list).await?.into_inner();
        let v1::StatusResponse { header, leases, held, waiters, limits, .. } = self.api.status().await?;
        self.note(
            "status",
            "StatusResponse",
            Ok(v1::StatusResponse { leases, held, waiters, limits, ..Default::default() }),
        )?;
        if kind != Kind::Backup {
            self.all.insert("cluster".into(), header.unwrap_or_default().cluster_id.into());
        }
        let mut leases = Vec::new();
        let mut all = list.leases.clone();
        for v1::Lease { namespace, name, .. } in list.leases.iter().filter(|lease| lease.subleases > 0).cloned() {
            let subleases = v1::ListRequest { namespace, subleases_of: name, ..Default::default() };
            all.extend(self.api.lease.clone().list(subleases).await?.into_inner().leases);
        }
        for v1::Lease { namespace, name, .. } in all {
            let question = format!("get {namespace}/{name}");
            let get = v1::GetRequest { namespace, name, include_queue: true, ..Default::default() };
            let answer = self.api.lease.clone().get(get).await?.into_inner();
            leases.extend(answer.lease.clone());
            self.note(&question, "GetResponse", Ok(answer))?;
        }
        self.note("list", "ListResponse", Ok(list)).map(|()| leases)
    }

    /// Repeats requests that wait, hold, have ended or are barred, and tries a place beyond the limit of a queue.
    async fn repeat_requests(&mut self, release: &Release) -> anyhow::Result<()> {
        let waiters = PARTS.iter().flat_map(|part| WAITERS.iter().chain(&["too-many"]).map(|it| waiting(part, it)));
        let others = [
            ("held", "holder"),
            ("released", "holder-0"),
            ("expired", "silent"),
            ("reclaimed", "twice"),
            ("deleted", "evicted"),
            ("declared", "barred"),
        ];
        let others = PARTS.iter().flat_map(|part| others.map(|(name, holder)| request(part, name, holder)));
        let dead = PARTS.iter().flat_map(|part| DEAD_HOLDERS.map(|holder| request(part, "abandoned", holder)));
        for request in waiters.chain(others).chain(dead.filter(|_| release.version >= endings::VERSION)) {
            let question = format!("acquire {}/{} as {}", request.namespace, request.name, request.holder);
            self.note(&question, "AcquireResponse", self.api.acquire(request).await)?;
        }
        Ok(())
    }

    async fn histories(&mut self, leases: &[v1::Lease]) -> anyhow::Result<()> {
        let present = leases.iter().map(|lease| (lease.namespace.as_str(), lease.name.as_str()));
        for (namespace, name) in present.chain(PARTS.map(|part| (part, "deleted"))) {
            let request = v1::HistoryRequest { namespace: namespace.into(), name: name.into(), limit: 100 };
            let answer = self.api.lease.clone().history(request).await.map(Response::into_inner);
            self.note(&format!("history {namespace}/{name}"), "HistoryResponse", answer)?;
        }
        Ok(())
    }

    /// Renews every token that the leases show, sends data that is too late, and asks for a new token.
    async fn renew(&mut self, leases: &[v1::Lease], release: &Release) -> anyhow::Result<()> {
        let items = leases.iter().flat_map(|lease| &lease.recent_holds).map(|hold| api::renewal(hold.token));
        self.note("renew", "RenewResponse", self.api.renew(items.collect()).await)?;
        for lease in leases.iter().filter(|lease| lease.name == "held" && release.version >= 6) {
            let late =
                v1::RenewItem { holder_data: Some(b"older".into()), data_sequence: 4, ..api::renewal(lease.token) };
            self.api.renew(vec![late]).await?;
            let data = self.api.get(&lease.namespace, &lease.name).await?.holder_data;
            self.all.insert(format!("late data {}", lease.namespace), String::from_utf8_lossy(&data).into());
        }
        self.note("new grant", "AcquireResponse", self.api.acquire(request("default", "new", "newcomer")).await)
    }
}

/// Returns all events of the data as one answer.
async fn events(api: &Api, revisions: Revisions) -> Result<v1::WatchResponse, Status> {
    let watch = v1::WatchRequest { all_namespaces: true, after_revision: revisions.first, ..Default::default() };
    let (mut answers, mut events) = (api.lease.clone().watch(watch).await?.into_inner(), Vec::<v1::Event>::new());
    while events.last().is_none_or(|event| event.revision < revisions.last) {
        events.extend(answers.message().await?.ok_or_else(|| Status::aborted("the watch has ended"))?.events);
    }
    Ok(v1::WatchResponse { events, ..Default::default() })
}

/// Replaces what depends on the moment of asking: revisions after `last`, times within `asking`, and running times.
fn settle(field: &str, value: &mut Value, last: u64, asking: &RangeInclusive<i64>) {
    match value {
        Value::Object(object) => {
            // A waiter is detached 2 s after its replica was killed, and a new lease has a uid of its own.
            object.retain(|field, _| field != "header" && field != "detached");
            if field == "ending" && !object.contains_key("nextHolder") {
                // The lease is without a holder up to the moment of asking.
                object.remove("withoutHolder");
            }
            if field == "job" {
                // Three minutes after the data was written, its runners stop counting, and the job is without one.
                object.retain(|field, _| !matches!(field.as_str(), "runners" | "state" | "states"));
            }
            object.iter_mut().for_each(|(field, value)| settle(field, value, last, asking));
            if object.get("createRevision").is_some_and(|revision| revision == "later") {
                object.remove("uid");
            }
            object.sort_keys();
        }
        Value::Array(items) => items.iter_mut().for_each(|item| settle(field, item, last, asking)),
        Value::String(text) if matches!(field, "expiresIn" | "waited" | "yieldIn") => {
            let seconds = text.parse::<prost_types::Duration>().map_or(-3_600, |duration| duration.seconds);
            *text = format!("{} whole hours", seconds / 3_600);
        }
        Value::String(text)
            if text.parse::<u64>().is_ok_and(|number| number > last)
                || (text.ends_with('Z')
                    && text.parse::<prost_types::Timestamp>().is_ok_and(|time| asking.contains(&time.seconds))) =>
        {
            "later".clone_into(text);
        }
        _ => {}
    }
}
