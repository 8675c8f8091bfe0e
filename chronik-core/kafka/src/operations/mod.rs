//! ChronikOperation (20001): checks the rights of the operations in [`chronik_wire::operations`], and calls their handlers.
//!
//! - `handlers`: the handlers of the host. The server adds its own with [`Operations::serve`].

mod compaction;
mod disks;
mod handlers;
mod mirrors;
mod moves;
mod promotions;
mod queues;
pub(super) mod sessions;
mod users;

use crate::broker::Broker;
use crate::handler::{Call, Handler, Reply};
use bytes::Bytes;
use chronik_cluster::quorum::forward;
use chronik_core::ids::NodeId;
use chronik_core::metadata::requests::Answer;
use chronik_core::security::Resource;
use chronik_proto_kafka::api::chronik_operation::{ChronikOperationRequest, ChronikOperationResponse};
use chronik_proto_kafka::{Decoder, ErrorCode, Request, decode_request, decode_response};
use chronik_replicas::error_codes::{CodeAndMessage, with_message};
use chronik_runtime::lock;
use chronik_wire::operations::{BeginRestore, ChangeMirrors, CreateMirrors, ReportMirrors, StoreSourceEpochs};
use chronik_wire::operations::{DescribeLoss, Operation, Right, Route, Schemas, StoreMirroredSettings};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use handlers::share_samples;
pub use users::revocation;

/// The size of a client's request. The largest one is the plan of a rebalance, with 32 KiB.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The same for a schema of 1 MiB with its escapes, references and metadata, and for thousands of mirrored topics.
const LARGE_BYTES_MAX: usize = 4 << 20;
const LARGE: [&str; 8] = [
    StoreMirroredSettings::NAME,
    DescribeLoss::NAME,
    Schemas::NAME,
    CreateMirrors::NAME,
    ChangeMirrors::NAME,
    StoreSourceEpochs::NAME,
    ReportMirrors::NAME,
    BeginRestore::NAME,
];

/// The report of an operation, or its refusal.
pub type Outcome<T> = Result<T, CodeAndMessage>;

type JsonHandler = Arc<dyn Fn(Call, Bytes) -> BoxFuture<'static, Outcome<Vec<u8>>> + Send + Sync>;

/// The handlers, by the names of their operations. The lock lets the server add some after the broker is built.
pub struct Operations(Mutex<BTreeMap<&'static str, (Route, JsonHandler)>>);

impl Operations {
    /// Adds a handler. It is only called for clients that have the rights. It must not own the broker, which owns it.
    pub fn serve<O: Operation, F>(&self, handler: impl Fn(Call, O) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome<O::Report>> + Send + 'static,
    {
        let with_json = move |mut call: Call, json: Bytes| -> BoxFuture<'static, _> {
            call.context.api = O::NAME;
            let malformed = |why| invalid(format!("the request {} is malformed: {:.500}", O::NAME, format!("{why}")));
            let begun = serde_json::from_slice(&json).map_err(malformed).and_then(|it| begin(call, it, &handler));
            Box::pin(async move { serde_json::to_vec(&begun?.await?).map_err(|why| invalid(why.to_string())) })
        };
        lock(&self.0).insert(O::NAME, (O::ROUTE, Arc::new(with_json)));
    }

    fn find(&self, name: &str) -> Option<(Route, JsonHandler)> {
        lock(&self.0).get(name).cloned()
    }
}

fn invalid(why: String) -> CodeAndMessage {
    with_message(ErrorCode::INVALID_REQUEST, why)
}

/// Calls the handler if the client has all rights. Nodes have them, and their periodic requests would fill the audit log.
fn begin<O: Operation, F>(call: Call, request: O, handler: impl Fn(Call, O) -> F) -> Outcome<F> {
    for right in request.rights().into_iter().filter(|_| !call.is_node()) {
        let (access, resource) = match right {
            Right::TopicOrCluster(access, _) if call.suffices(access, Resource::Cluster) => continue,
            Right::Group(access, name) => (access, Resource::Group(name)),
            Right::Cluster(access) => (access, Resource::Cluster),
            Right::Topic(access, name) | Right::TopicOrCluster(access, name) => (access, Resource::Topic(name)),
        };
        let refusal = |code| with_message(code, format!("this needs the right {access}: ask a super user"));
        call.require(access, resource).map_err(refusal)?;
    }
    Ok(handler(call, request))
}

/// Whether this is an operation that a node forwards to the controller.
pub(super) fn is_forwarded(broker: &Broker, key: i16, body: &Decoder) -> bool {
    let route =
        || Some(broker.operations.find(&decode_request::<ChronikOperationRequest>(&mut body.clone(), 0).ok()?.name)?.0);
    key == ChronikOperationRequest::KEY && route() == Some(Route::Controller)
}

impl Handler for ChronikOperationRequest {
    fn handle(self, call: Call) -> Reply<ChronikOperationResponse> {
        Reply::exclusive(async move {
            match run(self, call).await {
                Ok(report) => ChronikOperationResponse { report: report.into(), ..Default::default() },
                Err((error_code, error_message)) => {
                    ChronikOperationResponse { error_code, error_message, ..Default::default() }
                }
            }
        })
    }
}

async fn run(ChronikOperationRequest { name, request }: ChronikOperationRequest, call: Call) -> Outcome<Vec<u8>> {
    let unsupported =
        |why| with_message(ErrorCode::UNSUPPORTED_VERSION, format!("the operation {:.100} {why}", &*name));
    let found = call.broker.operations.find(&name);
    let (_, handler) = found.ok_or_else(|| unsupported("is not in this node's release. Upgrade all nodes first"))?;
    let bytes_max = if LARGE.contains(&&*name) { LARGE_BYTES_MAX } else { REQUEST_BYTES_MAX };
    if request.len() > bytes_max && !call.is_node() {
        return Err(invalid(format!("the request has {} bytes; the limit is {bytes_max}", request.len())));
    }
    handler(call, request).await
}

/// Sends an operation of this node to another one, or to the controller if none is named.
pub(super) async fn ask<O: Operation>(
    broker: &Broker,
    node: Option<NodeId>,
    request: &O,
    timeout: Duration,
) -> Result<O::Report, String> {
    let client = &broker.cluster.as_ref().ok_or("this is a single broker")?.controller_client;
    let forward = forward::own_request(forward::frame(&request.encode(), 0));
    let answer = match node {
        Some(node) => client.send_to(node, &forward, timeout).await,
        None => Some(client.forward(&forward, timeout).await.map_err(|why| why.to_string())?),
    };
    let Some(Answer::Forwarded { frame }) = answer else { return Err("the node does not serve it now".into()) };
    let (_, response) = decode_response::<ChronikOperationRequest>(frame, 0).map_err(|why| why.to_string())?;
    O::decode(&response, O::NAME).map_err(|why| why.to_string())
}
