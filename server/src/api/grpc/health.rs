//! Reports gRPC health as the protocol `grpc.health.v1` specifies it.
//!
//! The service "" is the whole server, and is serving until the replica shuts down. `tenure.v1.LeaseService` is serving
//! while clients may be sent to this replica, as [`Readiness`] has it. The other services answer without a raft leader,
//! so they are serving until the replica shuts down or is removed from its cluster. Nothing is serving on a replica
//! that needs a restart because one of its threads is frozen.

use futures::{StreamExt as _, stream::BoxStream};
use tenure_proto::v1::{access_service_server, cluster_service_server, lease_service_server};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server};

use super::status;
use crate::cluster::readiness::Readiness;

/// The service `grpc.health.v1.Health`.
#[derive(Clone)]
pub(super) struct Health {
    pub(super) readiness: Readiness,
    /// Ends the watches, which would hold up the shutdown. The replica has reported its shutdown before.
    pub(super) stopping: CancellationToken,
}

impl Health {
    fn status(&self, service: &str) -> ServingStatus {
        let is_serving = match service {
            "" => !self.readiness.is_shutting_down(),
            lease_service_server::SERVICE_NAME => self.readiness.is_ready(),
            cluster_service_server::SERVICE_NAME | access_service_server::SERVICE_NAME => !self.readiness.has_ended(),
            _ => return ServingStatus::ServiceUnknown,
        };
        if is_serving && self.readiness.is_alive() { ServingStatus::Serving } else { ServingStatus::NotServing }
    }

    /// Waits for another status than `told`. Returns `None` when the watch has to end.
    async fn next(&self, service: &str, told: Option<ServingStatus>) -> Option<ServingStatus> {
        let mut changes = self.readiness.subscribe();
        loop {
            let is_last_look = self.stopping.is_cancelled();
            let status = self.status(service);
            if Some(status) != told {
                return Some(status);
            }
            if is_last_look {
                return None;
            }
            self.stopping.run_until_cancelled(changes.changed()).await;
        }
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(status::UNKNOWN_SERVICE.status("service not registered")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        // A watch stays open, so it keeps no more of an unknown name than is needed to tell that it is unknown.
        let service: String = request.get_ref().service.chars().take(64).collect();
        let statuses = futures::stream::unfold((self.clone(), service, None), |(health, service, told)| async move {
            let status = health.next(&service, told).await?;
            Some((Ok(HealthCheckResponse { status: status.into() }), (health, service, Some(status))))
        });
        Ok(Response::new(statuses.boxed()))
    }
}
