//! The streams that a replica does not shed, because an SDK before 0.1.5 would give them up.
//!
//! Those SDKs fail a watch that they cannot reopen within 10 s, and Python does the same with the wait for a lock. Their
//! programs outlast a lost quorum only as long as the stream stays open.

use http::header::{HOST, USER_AGENT};
use tenure_proto::v1;

use super::Service;

/// The largest cluster in which 10 s are enough to try every replica, if all others are silent.
const MAX_MEMBERS: usize = 3;

/// The extension of a request from such an SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OldSdk {
    is_http: bool,
    /// True if it has dialed this very replica. A balancer that checks readiness would not let it come back.
    is_direct: bool,
}

impl OldSdk {
    fn of<B>(request: &http::Request<B>, own_address: &str) -> Option<Self> {
        let text = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
        let agent = text(USER_AGENT).and_then(|agent| agent.strip_prefix("tenure-")?.split([' ', '/']).nth(1));
        // The SDKs that speak HTTP named no version, and have always sent this header.
        let is_http = request.headers().contains_key("tenure-timeout");
        let is_old =
            agent.map_or(is_http, |version| matches!(version, "0.1.0" | "0.1.1" | "0.1.2" | "0.1.3" | "0.1.4"));
        let dialed = || request.uri().authority().map(http::uri::Authority::as_str).or_else(|| text(HOST));
        is_old.then(|| Self { is_http, is_direct: dialed() == Some(own_address) })
    }
}

/// Marks a request if such an SDK has sent it. `own_address` is the one that this replica advertises for the port.
pub(crate) fn mark<B>(mut request: http::Request<B>, own_address: &str) -> http::Request<B> {
    if let Some(sdk) = OldSdk::of(&request, own_address) {
        request.extensions_mut().insert(sdk);
    }
    request
}

pub(super) fn may_shed_watch(service: &Service, request: &tonic::Request<v1::WatchRequest>) -> bool {
    let can_resume = |sdk: &OldSdk| sdk.is_direct && service.headers.leadership.current().nodes.len() <= MAX_MEMBERS;
    request.extensions().get().is_none_or(can_resume)
}

pub(super) fn may_shed_wait(request: &tonic::Request<v1::AcquireRequest>) -> bool {
    let is_candidate = || request.get_ref().labels.get("tenure.dev/kind").is_some_and(|kind| kind == "election");
    request.extensions().get::<OldSdk>().is_none_or(|sdk| !sdk.is_http || is_candidate())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(uri: &str, headers: &[(&str, &str)]) -> Option<(bool, bool)> {
        let request =
            headers.iter().fold(http::Request::get(uri), |request, (name, value)| request.header(*name, *value));
        OldSdk::of(&request.body(()).unwrap(), "own:1").map(|sdk| (sdk.is_http, sdk.is_direct))
    }

    #[test]
    fn old_sdks_are_told_from_new_ones_and_from_stock_clients() {
        let agent = |text| ("user-agent", text);
        let timeout = ("tenure-timeout", "3s");
        assert_eq!(of("http://own:1/", &[agent("tenure-client/0.1.4 tonic/0.14")]), Some((false, true)));
        assert_eq!(of("/", &[timeout, ("host", "own:1")]), Some((true, true)));
        assert_eq!(of("/", &[timeout, agent("tenure-java"), ("host", "proxy:1")]), Some((true, false)));
        assert_eq!(of("/", &[timeout, agent("Go-http-client/1.1")]), Some((true, false)));
        assert_eq!(of("/", &[timeout, agent("tenure-go/0.1.5")]), None);
        assert_eq!(of("/", &[agent("tenure-client/0.1.40 tonic/0.14")]), None);
        assert_eq!(of("/", &[agent("curl/8.0")]), None);
    }
}
