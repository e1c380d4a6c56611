//! Service `grpc.health.v1.Health`: the member's status, under the empty service name.

use eyrie_api::health::health_check_response::ServingStatus;
use eyrie_api::health::health_server::Health;
use eyrie_api::health::{HealthCheckRequest, HealthCheckResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::lifecycle::{Lifecycle, Phase};

/// See the module. A member that responds is serving, unless it shuts down.
#[derive(Debug, Clone)]
pub(crate) struct HealthService {
    pub(crate) lifecycle: Lifecycle,
}

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        let serves = self.lifecycle.phase() < Phase::Draining;
        Ok(Response::new(response(if serves { ServingStatus::Serving } else { ServingStatus::NotServing })))
    }

    type WatchStream = ReceiverStream<Result<HealthCheckResponse, Status>>;

    /// Sends the status once. The stream stays open until the member shuts down, since the status does not change
    /// before.
    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let known = request.get_ref().service.is_empty();
        let status = if known { ServingStatus::Serving } else { ServingStatus::ServiceUnknown };
        let (sender, receiver) = mpsc::channel(1);
        let _ = sender.try_send(Ok(response(status)));
        // Keeping the sender keeps the stream open until the client disconnects.
        tokio::spawn(async move { sender.closed().await });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
