//! The calls by which other replicas read the pages of lists that have begun at this one.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_proto::peer::v1::{ReadPageRequest, ReadPageResponse, page_service_server::PageService};
use tonic::{Request, Response, Status};

use super::{CallKind, PeerService};

/// The function that reads the frozen tables of this replica.
pub(crate) type ReadPage =
    Arc<dyn Fn(ReadPageRequest) -> BoxFuture<'static, Result<ReadPageResponse, Status>> + Send + Sync>;

#[tonic::async_trait]
impl PageService for PeerService {
    async fn read_page(&self, request: Request<ReadPageRequest>) -> Result<Response<ReadPageResponse>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        let read_page = self.own.read_page.as_ref().ok_or_else(|| Status::not_found("this replica keeps no tables"))?;
        read_page(request.into_inner()).await.map(Response::new)
    }
}
