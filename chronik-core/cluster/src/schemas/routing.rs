//! Brings a request to the node that can answer it, and repeats it while the leader changes or loads.
//!
//! A node whose metadata has no topic for the registry asks the controller: the topic may just have been created.

use super::access::Access;
use super::content::{self, text_bytes};
use super::settings::check_scope;
use super::{Registry, unavailable};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::requests::FORWARD_BYTES_MAX;
use chronik_core::time::{Backoff, Monotonic};
use chronik_schema::framing::SchemaId;
use chronik_wire::operations::{Operation, Schemas};
use chronik_wire::schemas::{Answer, Error, Forwarded, Request, code};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for an answer. A lost leader is replaced within 5 seconds.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));
/// A schema with its references can be larger than a message between nodes. So an answer has no further reference after this size.
const REFERENCES_PART_BYTES: usize = 2 << 20;
/// Space for the header of a message between nodes.
const HEADER_BYTES_MAX: usize = 1 << 10;

/// The leader of the registry's topic. The outer `None` means that there is no topic.
pub(super) fn leader_of(image: &Image) -> Option<Option<NodeId>> {
    image.registry_topic().map(|topic| topic.partition(0).and_then(|partition| partition.leader))
}

/// The error for a request whose answer has not arrived.
pub(super) fn unanswered(request: &Request, why: &str) -> Error {
    if !request.is_deletion() {
        return unavailable(why);
    }
    let message =
        format!("The schema registry is not available: {why}. The deletion may have taken effect: check that.");
    Error::new(code::OUTCOME_UNKNOWN, message)
}

/// How many of these references belong into one answer, and whether that answer is full.
fn part_of(references: &[(String, String)]) -> (usize, bool) {
    let mut bytes = 0;
    let last = references.iter().position(|(name, text)| {
        bytes += text_bytes(name) + text_bytes(text);
        bytes >= REFERENCES_PART_BYTES
    });
    last.map_or((references.len(), false), |last| (last + 1, true))
}

fn references_of(answer: &mut Answer) -> Option<&mut Vec<(String, String)>> {
    if let Answer::Resolved(resolved) = answer { resolved.references.as_mut().ok() } else { None }
}

impl Registry {
    /// Answers a request of a client of this node.
    pub fn ask(self: &Arc<Self>, access: Access, request: Request) -> BoxFuture<'static, Result<Answer, Error>> {
        let (registry, access, request) = (self.clone(), Arc::new(access), Arc::new(request));
        Box::pin(async move {
            registry.requests.one();
            // A leader of an earlier release would accept it.
            check_scope(&request)?;
            let by_id = match &*request {
                Request::ById { id, max_id: false, .. } => Some(SchemaId::Number(*id)),
                Request::ByGuid { guid, .. } => Some(SchemaId::Guid(content::guid(guid)?)),
                _ => None,
            };
            let leads = || matches!(registry.own_shard(), Ok((Some(_), _)));
            let answer = match by_id.filter(|_| !leads()) {
                Some(id) => registry.text_of(&access, &request, id).await,
                None => registry.route(&access, &request, PATIENCE).await,
            };
            registry.forget_after(&request);
            if answer.as_ref().is_err_and(|why| why.status() == 503) {
                registry.unavailable.one();
            }
            answer
        })
    }

    /// Answers a request that another node has passed on. That node repeats it if necessary.
    pub fn serve(
        self: &Arc<Self>,
        access: Access,
        request: Request,
        client: &Forwarded,
    ) -> BoxFuture<'static, Result<Answer, Error>> {
        let (registry, access, request) = (self.clone(), Arc::new(access), Arc::new(request));
        let (is_enabled, references_from) = (client.is_enabled, client.references_from);
        Box::pin(async move {
            let deadline = registry.runtime.monotonic() + PATIENCE;
            let answer =
                registry.runtime.timeout_at(deadline, registry.lead(&access, &request, is_enabled, deadline)).await;
            registry.forget_after(&request);
            let mut answer = answer.unwrap_or_else(|_| Err(too_slow(&request)))?;
            if let Some(references) = references_of(&mut answer) {
                references.drain(..references_from.min(references.len()));
                references.truncate(part_of(references).0);
            }
            Ok(answer)
        })
    }

    pub(super) fn route<'a>(
        self: &'a Arc<Self>,
        access: &'a Arc<Access>,
        request: &'a Arc<Request>,
        patience: Duration,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let (deadline, mut backoff) = (self.runtime.monotonic() + patience, BACKOFF);
            let mut last = None;
            loop {
                let leader = leader_of(&self.metadata.image());
                let mut images = self.metadata.subscribe();
                let attempt = async {
                    // A leader that hangs would keep the request until the deadline.
                    let has_moved = async { images.wait_for(|image| leader_of(image) != leader).await.is_ok() };
                    tokio::select! {
                        biased;
                        answer = self.attempt(leader, access, request, deadline) => answer,
                        true = has_moved, if !request.is_deletion() => Err(unavailable("its leader has changed")),
                    }
                };
                let why = match self.runtime.timeout_at(deadline, attempt).await {
                    Ok(Err(why)) if why.is_transient() => why,
                    Ok(answer) => return answer,
                    // An earlier attempt has said more about the cause.
                    Err(_) => return Err(last.filter(|_| !request.is_deletion()).unwrap_or_else(|| too_slow(request))),
                };
                let again = self.runtime.monotonic() + backoff.pause();
                if again >= deadline {
                    return Err(why);
                }
                last = Some(why);
                self.runtime.sleep_until(again).await;
            }
        })
    }

    async fn attempt(
        self: &Arc<Self>,
        leader: Option<Option<NodeId>>,
        access: &Arc<Access>,
        request: &Arc<Request>,
        deadline: Monotonic,
    ) -> Result<Answer, Error> {
        let node = match (leader, &self.peers.controller_client) {
            (Some(leader), _) => leader.ok_or_else(|| {
                unavailable("__chronik_schemas has no leader; `chronik cluster status` shows which nodes to start")
            })?,
            (None, Some(client)) => client.controller().ok_or_else(|| unavailable("the cluster has no controller"))?,
            (None, None) => self.peers.own,
        };
        // A node validates records whether or not it has a listener.
        let is_enabled = self.is_enabled || access.is_node();
        if node == self.peers.own {
            return self.lead(access, request, is_enabled, deadline).await;
        }
        let caller = &access.caller;
        let mut client = Forwarded {
            principal: (caller.identity.principal.kind.to_string(), caller.identity.principal.name.to_string()),
            method: caller.identity.method.name().to_owned(),
            peer: caller.peer,
            listener: caller.listener.clone(),
            client_id: caller.client_id.clone(),
            is_enabled,
            references_from: 0,
        };
        let mut references = Vec::new();
        loop {
            let mut answer = self.forward(node, request, client.clone(), deadline).await?;
            let Some(part) = references_of(&mut answer) else { return Ok(answer) };
            let (_, is_full) = part_of(part);
            references.append(part);
            if !is_full {
                *part = references;
                return Ok(answer);
            }
            client.references_from = references.len();
        }
    }

    async fn forward(
        &self,
        node: NodeId,
        request: &Request,
        client: Forwarded,
        deadline: Monotonic,
    ) -> Result<Answer, Error> {
        let operation = Schemas { request: request.clone(), client: Some(client) }.encode();
        if operation.request.len() > FORWARD_BYTES_MAX - HEADER_BYTES_MAX {
            let message =
                format!("The request has {} bytes, which is more than a schema can have.", operation.request.len());
            return Err(Error::new(code::TOO_LARGE, message));
        }
        let left = deadline.0.saturating_sub(self.runtime.monotonic().0);
        let response = self.peers.call(node, &operation, 0, left).await;
        let response = response.ok_or_else(|| unanswered(request, &format!("node {node} does not answer")))?;
        Schemas::decode(&response, "asking the leader of the schema registry")
            .unwrap_or_else(|why| Err(Error::new(code::INTERNAL, why.to_string())))
    }
}

fn too_slow(request: &Request) -> Error {
    unanswered(request, "its leader has not answered in time; `chronik cluster status` shows nodes that are down")
}
