//! gRPC's standard health check, `grpc.health.v1.Health`.
//!
//! A port is serving while it accepts lanes. That must not depend on the cluster: a proxy that routes only to healthy ports would
//! keep the nodes from forming one.

use crate::call::{Body, SERVICE};
use crate::connection::Lanes;
use crate::with_tonic;
use async_trait::async_trait;
use chronik_link::Lane;
use futures_util::stream::{self, BoxStream, StreamExt};
use hyper::body::Incoming;
use tokio::sync::{Semaphore, mpsc};
use tonic::codegen::Service;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// A request has only the name of a service.
const REQUEST_BYTES_MAX: usize = 1 << 10;
/// Maximum number of `Watch` calls in the process. Each keeps a connection open without a handshake.
pub const WATCHES_MAX: usize = 64;

static WATCHES: Semaphore = Semaphore::const_new(WATCHES_MAX);

/// The health service of one connection.
pub struct Health {
    /// Closed when the port is closed.
    pub port: mpsc::Sender<Lane>,
    /// A check counts like a lane, so that its connection is not closed as unused.
    pub uses: Lanes,
}

impl Health {
    /// Answers the methods of other services with `UNIMPLEMENTED`.
    pub async fn answer(self, request: http::Request<Incoming>) -> http::Response<Body> {
        let Ok(response) = HealthServer::new(self).max_decoding_message_size(REQUEST_BYTES_MAX).call(request).await;
        response.map(with_tonic::body)
    }

    fn status(&self, request: &Request<HealthCheckRequest>) -> ServingStatus {
        match request.get_ref().service.as_str() {
            "" | SERVICE if self.port.is_closed() => ServingStatus::NotServing,
            "" | SERVICE => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }
}

#[async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let _in_use = self.uses.open();
        match self.status(&request) {
            ServingStatus::ServiceUnknown => Err(Status::not_found(format!(
                "this port has no service {:?}: ask for {SERVICE}, or give no name",
                request.get_ref().service
            ))),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    /// The call ends when the port is closed.
    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let permit = WATCHES.try_acquire().map_err(|_| {
            Status::resource_exhausted(format!("this node already has {WATCHES_MAX} calls of Watch: use Check"))
        })?;
        let (first, port, in_use) = (self.status(&request), self.port.clone(), self.uses.open());
        let last = stream::once(async move {
            port.closed().await;
            drop((permit, in_use));
            stream::iter((first == ServingStatus::Serving).then_some(ServingStatus::NotServing))
        });
        let all = stream::iter([first]).chain(last.flatten());
        Ok(Response::new(all.map(|status| Ok(HealthCheckResponse { status: status.into() })).boxed()))
    }
}
