//! `AccessService`: tells callers who they are, and what they may do.

use std::sync::Arc;

use tenure_proto::v1::{self, access_service_server::AccessService, who_am_i_response::Credential as WireCredential};
use tonic::{Request, Response, Status};

use super::{Service, call::of_scope, status};
use crate::api::access::{Credential, Need, Permissions, Verb};

pub(super) struct AccessInfo(pub(super) Arc<Service>);

/// Returns the permissions that the layer in front of the services has added to a call.
pub(super) fn permissions_of<T>(request: &Request<T>) -> Permissions {
    request.extensions().get::<Permissions>().cloned().unwrap_or_default()
}

#[tonic::async_trait]
impl AccessService for AccessInfo {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Result<Response<v1::WhoAmIResponse>, Status> {
        let permissions = permissions_of(&request);
        let mut answer = v1::WhoAmIResponse { header: self.0.header(), ..v1::WhoAmIResponse::default() };
        if let Some(principal) = permissions.principal() {
            answer.principal = principal.name.as_ref().to_owned();
            answer.groups = principal.groups.iter().map(|group| group.as_ref().to_owned()).collect();
            answer.set_credential(match principal.credential {
                Credential::Certificate | Credential::FrontProxy { .. } => WireCredential::Certificate,
                Credential::StaticToken => WireCredential::StaticToken,
                Credential::Jwt => WireCredential::Jwt,
            });
            let seconds = principal.expires_at.and_then(|seconds| i64::try_from(seconds).ok());
            answer.expire_time = seconds.map(|seconds| prost_types::Timestamp { seconds, nanos: 0 });
            answer.policy_digest = permissions.policy_digest();
        }
        Ok(Response::new(answer))
    }

    async fn check_access(
        &self,
        request: Request<v1::CheckAccessRequest>,
    ) -> Result<Response<v1::CheckAccessResponse>, Status> {
        let permissions = permissions_of(&request);
        let request = request.into_inner();
        let verb = Verb::from_wire(request.verb()).ok_or_else(|| {
            status::invalid(vec![tonic_types::FieldViolation::new("verb", "verb must be given, for example ACQUIRE")])
        })?;
        let holder = Some(request.holder.as_str()).filter(|holder| !holder.is_empty());
        let need = Need { holder, ..of_scope(verb, request.all_namespaces, &request.namespace, &request.name) };
        let explained = permissions.explain(&need);
        Ok(Response::new(v1::CheckAccessResponse {
            header: self.0.header(),
            allowed: explained.is_ok(),
            explanation: explained.unwrap_or_else(|missing| missing),
        }))
    }
}
