//! Asks the schema registry in the name of a client: for the HTTP routes, the page, and the operation `Schemas`.

use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext, NO_CONNECTION, RequestContext};
use crate::handler::Call;
use crate::operations::Outcome;
use chronik_cluster::schemas::{Access, Caller, Rights};
use chronik_core::security::{Operation, Principal, Resource, ResourceKind};
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::{ErrorCode, Request as _};
use chronik_replicas::error_codes::with_message;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::operations::{Operation as _, Schemas};
use chronik_wire::schemas::{Answer, Error, Request};
use futures_util::future::BoxFuture;
use std::sync::{Arc, LazyLock};

/// The authorizer needs a listener, and decides without it.
static NO_LISTENER: LazyLock<Arc<ListenerContext>> = LazyLock::new(|| {
    Arc::new(ListenerContext { config: Default::default(), advertised_host: String::new(), advertised_port: 0 })
});

impl Rights for Call {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.shows(operation, resource)
    }

    fn describes_a_topic(&self) -> bool {
        self.allows_somewhere(Operation::Describe, ResourceKind::Topic)
    }
}

fn access(broker: &Arc<Broker>, caller: Caller) -> Access {
    let context = RequestContext {
        connection: Arc::new(ConnectionContext::new(NO_LISTENER.clone(), caller.peer, NO_CONNECTION)),
        identity: caller.identity.clone(),
        client_id: None,
        api: Schemas::NAME,
        api_key: ChronikOperationRequest::KEY,
        version: 0,
    };
    let is_limited = !broker.security.authorizer.allows_everything(&context);
    let rights = is_limited.then(|| Box::new(Call { broker: broker.clone(), context }) as Box<dyn Rights>);
    Access { caller, rights, audit: Some(broker.security.audit.clone()) }
}

/// The client of a Kafka request.
pub fn caller(context: &RequestContext) -> Caller {
    Caller {
        identity: context.identity.clone(),
        peer: context.connection.peer,
        listener: context.connection.audited_listener().to_owned(),
        client_id: context.client_id.as_ref().map(ToString::to_string),
    }
}

/// Answers a request on any node. It waits up to 10 seconds for the registry's leader.
pub fn ask(broker: &Arc<Broker>, caller: Caller, request: Request) -> BoxFuture<'static, Result<Answer, Error>> {
    broker.coordinators.schemas.ask(access(broker, caller), request)
}

/// The handler of the operation.
pub(super) async fn handle(call: Call, Schemas { request, client }: Schemas) -> Outcome<Result<Answer, Error>> {
    let Some(client) = client else { return Ok(ask(&call.broker, caller(&call.context), request).await) };
    let Some(method) = AuthenticationMethod::of_name(&client.method).filter(|_| call.is_node()) else {
        let why = "only a node of this cluster can ask the registry in the name of a client".to_owned();
        return Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why));
    };
    let principal = Principal { kind: client.principal.0.as_str().into(), name: client.principal.1.as_str().into() };
    let (identity, peer) = (Arc::new(Identity { principal, method }), client.peer);
    let caller = Caller { identity, peer, listener: client.listener.clone(), client_id: client.client_id.clone() };
    Ok(call.broker.coordinators.schemas.serve(access(&call.broker, caller), request, &client).await)
}
