//! An administrator changes which topics a user may describe, and the user asks brokers for them.
//!
//! A change that was acknowledged holds on every broker that is not fenced. Fenced brokers may not know it yet.

use super::connection::Client;
use crate::facts::Fact;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::security::acl::{AclOperation, PatternType, Permission, WILDCARD};
use chronik_core::security::{Operation, Principal, ResourceKind};
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use chronik_proto_kafka::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use chronik_proto_kafka::{ErrorCode, Request};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const ACLS: i16 = 3;
const METADATA: i16 = 13;
/// Brokers answer when all others have applied the change, or have been fenced.
const PATIENCE: Duration = Duration::from_secs(10);
/// The number of topics in a request.
const ASKED: u64 = 4;

pub fn administrator() -> Principal {
    Principal::user("admin")
}

fn user() -> Principal {
    Principal::user("alice")
}

fn revocation(topic: &str) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter {
        resource_type_filter: ResourceKind::Topic.number(),
        resource_name_filter: Some(topic.into()),
        pattern_type_filter: PatternType::Literal.number(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::One(Operation::Describe).number(),
        permission_type: Permission::Allow.number(),
    };
    DeleteAclsRequest { filters: vec![filter] }
}

fn is_revoked(response: &DeleteAclsResponse) -> bool {
    response.filter_results.iter().all(|result| result.error_code == 0)
}

/// What the user may describe, by topic. There is no entry while a change is in progress, or if its result is unknown.
type Acknowledged = Rc<RefCell<BTreeMap<String, bool>>>;

impl Simulation {
    /// Grants the user rights, and revokes some of them, until the run ends. Each right is granted only once, so that
    /// late requests change nothing.
    pub async fn change_rights(self: Rc<Self>) {
        let acknowledged = Acknowledged::default();
        self.sim.spawn(SIMULATION, self.clone().try_rights(acknowledged.clone()));
        let client = Client::of(self.clone(), administrator());
        for number in 0.. {
            let topic = format!("guarded-{number}");
            acknowledged.borrow_mut().insert(topic.clone(), false);
            self.pause(Duration::from_secs(2)).await;
            if self.is_ending() {
                return;
            }
            let creation = AclCreation {
                resource_type: ResourceKind::Topic.number(),
                resource_name: topic.as_str().into(),
                resource_pattern_type: PatternType::Literal.number(),
                principal: user().to_string().into(),
                host: WILDCARD.into(),
                operation: AclOperation::One(Operation::Describe).number(),
                permission_type: Permission::Allow.number(),
            };
            let grant = CreateAclsRequest { creations: vec![creation] };
            let is_granted =
                |response: &CreateAclsResponse| response.results.iter().all(|result| result.error_code == 0);
            if !self.change(&client, &grant, is_granted, (&topic, true), &acknowledged).await {
                continue;
            }
            self.pause(Duration::from_secs(2)).await;
            if self.sim.roll(|rng| rng.once_in(2)) {
                self.change(&client, &revocation(&topic), is_revoked, (&topic, false), &acknowledged).await;
            }
        }
    }

    async fn pause(&self, most: Duration) {
        let span = self.sim.roll(|rng| rng.span(Duration::from_millis(20), most));
        self.sim.sleep(SIMULATION, span).await;
    }

    /// Sends a change to any broker. Returns whether it was acknowledged.
    async fn change<R: Request>(
        &self,
        client: &Client,
        request: &R,
        is_done: fn(&R::Response) -> bool,
        (topic, is_allowed): (&str, bool),
        acknowledged: &Acknowledged,
    ) -> bool
    where
        R::Response: 'static,
    {
        let Some(node) = self.any_node() else { return false };
        acknowledged.borrow_mut().remove(topic);
        let (known, name) = (acknowledged.clone(), topic.to_owned());
        let look = move |_: &Broker| -> Box<dyn FnOnce(R::Response)> {
            Box::new(move |response| {
                if is_done(&response) {
                    known.borrow_mut().insert(name, is_allowed);
                }
            })
        };
        let response = client.call_and_look(node, ACLS, request, PATIENCE, look).await;
        let is_done = response.as_ref().is_some_and(is_done);
        if is_done {
            self.rules.borrow_mut().count(if is_allowed { "right granted" } else { "right revoked" });
            self.sim.log(|| format!("{} may describe {topic}: {is_allowed}", user()));
        }
        is_done
    }

    /// Asks brokers for the topics as the user.
    async fn try_rights(self: Rc<Self>, acknowledged: Acknowledged) {
        let client = Client::of(self.clone(), user());
        while !self.is_ending() {
            self.pause(Duration::from_millis(300)).await;
            let names: Vec<String> = acknowledged.borrow().keys().cloned().collect();
            let asked: Vec<String> =
                self.sim.roll(|rng| (0..ASKED).filter_map(|_| rng.pick(&names).cloned()).collect());
            let Some(node) = self.any_node() else { continue };
            let topic = |name: &String| MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() };
            // The creation of a topic would need another right.
            let request = MetadataRequest {
                topics: Some(asked.iter().map(topic).collect()),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let (simulation, known) = (self.clone(), acknowledged.clone());
            let look = move |_: &Broker| -> Box<dyn FnOnce(MetadataResponse)> {
                if !simulation.is_active(node) {
                    return Box::new(|_| {});
                }
                let before = known.borrow().clone();
                Box::new(move |response| simulation.check_rights(node, &response, &before, &known.borrow()))
            };
            client.call_and_look(node, METADATA, &request, PATIENCE, look).await;
        }
    }

    fn is_active(&self, node: NodeId) -> bool {
        self.image().is_some_and(|image| image.broker(node).is_some_and(|broker| broker.is_active()))
    }

    /// Checks the rights that have not changed between the request and its response.
    fn check_rights(
        &self,
        node: NodeId,
        response: &MetadataResponse,
        before: &BTreeMap<String, bool>,
        after: &BTreeMap<String, bool>,
    ) {
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            let Some(wanted) = before.get(name).filter(|wanted| after.get(name) == Some(wanted)) else { continue };
            let is_allowed = ErrorCode(topic.error_code) != ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            self.rules.borrow_mut().count(if is_allowed { "right used" } else { "right refused" });
            if is_allowed != *wanted {
                let what = format!("n{node} lets {} describe {name}: {is_allowed}; acknowledged: {wanted}", user());
                self.facts.push(Fact::WrongAnswer { what });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script;

    #[test]
    fn a_controller_without_a_majority_does_not_say_that_there_is_no_right_to_revoke() {
        let revoked = script::run_with(
            |scenario| scenario.node.authorizes = true,
            async |simulation| {
                simulation.create_for_script().await;
                simulation.sim.sleep(SIMULATION, Duration::from_secs(5)).await;
                let controller = simulation.controller().expect("all nodes run").context.node;
                let client = Client::of(simulation.clone(), administrator());
                let revoke = async || {
                    let response = client.call(controller, ACLS, &revocation("unknown"), PATIENCE).await;
                    response.as_ref().is_some_and(is_revoked)
                };
                let with_majority = revoke().await;
                for other in simulation.ids().into_iter().filter(|id| *id != controller) {
                    simulation.net.cut(controller, other);
                }
                [with_majority, revoke().await]
            },
        );
        assert_eq!(revoked, [true, false]);
    }
}
