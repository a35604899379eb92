//! The endpoints for probes and monitoring.

use std::time::Duration;

use axum::{Router, extract::State, http::StatusCode, routing::get};
use tenure_client::{ElectionState, LeaderElection};

/// How long the work may outlive its lease before the liveness probe fails.
const TOLERANCE: Duration = Duration::from_secs(1);

pub(crate) fn routes(election: LeaderElection) -> Router {
    Router::new()
        .route("/healthz", get(health))
        .route("/leader", get(leader))
        .route("/metrics", get(metrics))
        .with_state(election)
}

async fn health(State(election): State<LeaderElection>) -> (StatusCode, String) {
    match election.check_health(TOLERANCE) {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(stuck) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{stuck}\n")),
    }
}

async fn leader(State(election): State<LeaderElection>) -> (StatusCode, String) {
    match election.leader().await {
        Ok(Some(leader)) => (StatusCode::OK, format!("{}\n", leader.holder)),
        Ok(None) => (StatusCode::NOT_FOUND, "no leader\n".to_owned()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

async fn metrics(State(election): State<LeaderElection>) -> String {
    let status = election.status();
    format!(
        "# TYPE reporter_is_leader gauge\nreporter_is_leader {}\n\
         # TYPE reporter_terms_total counter\nreporter_terms_total {}\n\
         # TYPE reporter_is_guarded gauge\nreporter_is_guarded {}\n",
        u8::from(status.state == ElectionState::Leading),
        status.terms,
        u8::from(status.guarded),
    )
}
