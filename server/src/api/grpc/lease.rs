//! `LeaseService`: passes each call to the file that handles it.

use std::sync::Arc;

use futures::stream::BoxStream;
use tenure_proto::v1::{self, lease_service_server::LeaseService};
use tonic::{Request, Response, Status, Streaming};

use super::{Service, acquire, heartbeats, history, jobs, read, renew, status, watch, write};
use crate::ports::admission::Caller;

pub(super) struct Leases(pub(super) Arc<Service>);

type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl LeaseService for Leases {
    type AcquireStream = ResponseStream<v1::AcquireResponse>;
    type RenewStream = ResponseStream<v1::RenewResponse>;
    type WatchStream = ResponseStream<v1::WatchResponse>;

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> Result<Response<Self::AcquireStream>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let has_heartbeats = request.get_ref().heartbeats;
        let answers = acquire::acquire(&self.0, request).await?;
        caller.iter().for_each(Caller::note_holder);
        Ok(Response::new(if has_heartbeats { heartbeats::add_to(answers) } else { answers }))
    }

    async fn renew(
        &self,
        request: Request<Streaming<v1::RenewRequest>>,
    ) -> Result<Response<Self::RenewStream>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let call = self.0.begin(request)?;
        caller.iter().for_each(Caller::note_holder);
        Ok(Response::new(renew::renew(&self.0, call, caller)))
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> Result<Response<v1::ReleaseResponse>, Status> {
        write::release(&self.0, request).await.map(Response::new)
    }

    async fn abandon(&self, request: Request<v1::AbandonRequest>) -> Result<Response<v1::AbandonResponse>, Status> {
        super::abandon::abandon(&self.0, request).await.map(Response::new)
    }

    async fn report(&self, request: Request<v1::ReportRequest>) -> Result<Response<v1::ReportResponse>, Status> {
        write::report(&self.0, request).await.map(Response::new)
    }

    async fn revoke(&self, request: Request<v1::RevokeRequest>) -> Result<Response<v1::RevokeResponse>, Status> {
        write::revoke(&self.0, request).await.map(Response::new)
    }

    async fn r#yield(&self, request: Request<v1::YieldRequest>) -> Result<Response<v1::YieldResponse>, Status> {
        write::request_yield(&self.0, request).await.map(Response::new)
    }

    async fn complete(&self, request: Request<v1::CompleteRequest>) -> Result<Response<v1::CompleteResponse>, Status> {
        write::complete(&self.0, request).await.map(Response::new)
    }

    async fn update_job(
        &self,
        request: Request<v1::UpdateJobRequest>,
    ) -> Result<Response<v1::UpdateJobResponse>, Status> {
        jobs::update(&self.0, request).await.map(Response::new)
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::GetResponse>, Status> {
        read::get(&self.0, request).await.map(Response::new).map_err(status::suggest_stale)
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> Result<Response<v1::ListResponse>, Status> {
        read::list(&self.0, request).await.map(Response::new).map_err(status::suggest_stale)
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        watch::watch(&self.0, request).await.map(Response::new)
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<Response<v1::PutResponse>, Status> {
        write::put(&self.0, request).await.map(Response::new)
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<Response<v1::DeleteResponse>, Status> {
        write::delete(&self.0, request).await.map(Response::new)
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Result<Response<v1::HistoryResponse>, Status> {
        history::history(&self.0, request).await.map(Response::new)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        history::explain(&self.0, request).await.map(Response::new)
    }

    async fn list_ended(
        &self,
        request: Request<v1::ListEndedRequest>,
    ) -> Result<Response<v1::ListEndedResponse>, Status> {
        history::list_ended(&self.0, request).await.map(Response::new)
    }
}
