//! Gets and lists, most of them linearizable: through the SDK, which picks the replica, and from a replica of the
//! user's choice.

use std::time::Duration;

use rand::RngExt as _;
use tenure_checker::history::{Call, Outcome};
use tenure_client::v1::{self, lease_service_client::LeaseServiceClient};
use tenure_users::from_wire;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status, transport::Channel};

use crate::{
    direct_calls,
    users::{NAMESPACE, User},
};

/// The longest time for the answer of one replica.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads until the run winds down.
pub(crate) async fn read(mut user: User) {
    let replicas = direct_calls::replicas(&user);
    while !user.environment.run.is_winding_down() {
        let pause = user.between(5, 250);
        sleep(pause).await;
        let stale = user.rng.random_bool(0.2);
        let name = user.rng.random_bool(0.7).then(|| user.lease());
        if user.rng.random_bool(0.4) {
            match name {
                Some(name) => user.get(name, stale).await,
                None => user.list(stale).await,
            };
        } else {
            let (node, channel) = replicas[user.rng.random_range(0..replicas.len())].clone();
            read_from(&user, name, stale, &node, channel).await;
        }
    }
}

/// Reads from one replica. A replica that is cut off, deposed or behind must refuse or wait.
async fn read_from(user: &User, name: Option<String>, stale: bool, node: &str, channel: Channel) {
    let call = match &name {
        Some(name) => Call::Get { lease: user.full_name(name), stale },
        None => Call::List { namespace: Some(NAMESPACE.into()), selected: false, stale },
    };
    let op = user.begin(Some(node), call);
    let mut client = LeaseServiceClient::new(channel);
    let answered = async {
        Ok(match name {
            Some(name) => {
                let request = v1::GetRequest { namespace: NAMESPACE.into(), name, stale, ..v1::GetRequest::default() };
                from_wire::got(&client.get(with_timeout(request)).await?.into_inner())
            }
            None => {
                let request = v1::ListRequest { namespace: NAMESPACE.into(), stale, ..v1::ListRequest::default() };
                from_wire::listed(&client.list(with_timeout(request)).await?.into_inner())
            }
        })
    };
    let outcome = match timeout(ANSWER_TIMEOUT, answered).await {
        Ok(Ok(outcome)) => outcome,
        // The answer does not say since when the lease is not there.
        Ok(Err(error)) => refused(&error),
        Err(_) => Outcome::Refused { reason: "no answer".into() },
    };
    user.end(op, outcome);
}

fn with_timeout<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(ANSWER_TIMEOUT);
    request
}

fn refused(error: &Status) -> Outcome {
    if error.code() == Code::NotFound {
        Outcome::Got { lease: None, revision: 0 }
    } else {
        Outcome::Refused { reason: error.to_string() }
    }
}
