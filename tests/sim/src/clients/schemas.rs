//! Clients of the schema registry. Writers register versions and delete most subjects again, so that the registry makes
//! snapshots. Readers ask any node for what was registered. [`crate::check::schemas`] has the rules.

use crate::check::schemas::{Deletion, Schemas, Version};
use crate::check::{Violation, violation};
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_cluster::schemas::Caller;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, ElectionKind, Reassignment};
use chronik_core::names;
use chronik_core::security::Principal;
use chronik_kafka::registry;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::schemas::{Answer, Error, LATEST, Request, Schema};
use futures::future::join_all;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// The context of each writer. Two share one, so that their registrations compete for an id.
const CONTEXTS: [&str; 4] = ["", "", ":.a:", ":.b:"];
/// Shorter than the time for which a node retries, so that some requests are late.
const PATIENCE: Duration = Duration::from_secs(4);
/// The longest pause between two requests of a client.
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// The time in which a cluster without faults must answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// A version of an Avro record that is compatible with all others. It is written as the registry prints it.
fn text(subject: &str, number: u64) -> String {
    let doc = format!("{subject} {number} {}", "x".repeat(200));
    format!(
        r#"{{"type":"record","name":"R","doc":"{doc}","fields":[{{"name":"f{number}","type":"int","default":0}}]}}"#
    )
}

impl Simulation {
    pub fn begin_schemas(self: &Rc<Self>) {
        for (writer, context) in CONTEXTS.into_iter().enumerate() {
            self.sim.spawn(SIMULATION, self.clone().write_schemas(writer, context));
        }
        self.sim.spawn(SIMULATION, self.clone().read_schemas());
        self.sim.spawn(SIMULATION, self.clone().administer_schemas());
    }

    fn report(&self, check: impl FnOnce(&mut Schemas) -> Result<(), Violation>) {
        let mut rules = self.rules.borrow_mut();
        let checked = check(&mut rules.schemas);
        rules.report(&self.sim, checked);
    }

    async fn pause_at_random(&self, most: Duration) {
        self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::from_millis(1), most))).await;
    }

    fn schemas_log(&self) -> Option<LogId> {
        self.image()?.schemas_log()
    }

    /// Whether an unclean election may have lost schemas.
    fn may_lack_schemas(&self) -> bool {
        self.schemas_log().is_some_and(|log| self.may_have_lost(log))
    }

    /// Asks a node as its listener does. `None` if the client would try again.
    async fn ask_registry(&self, to: NodeId, request: Request) -> Option<Result<Answer, Error>> {
        let node = self.node(to)?;
        let (broker, (reply, replied)) = (node.broker()?, oneshot::channel());
        let caller = Caller {
            identity: Arc::new(Identity { principal: Principal::anonymous(), method: AuthenticationMethod::None }),
            peer: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
            listener: crate::node::listener(to).config.name.clone(),
            client_id: None,
        };
        self.sim.spawn(node.context.process, async move {
            let _has_given_up = reply.send(registry::ask(&broker, caller, request).await);
        });
        let answer = self.sim.within(SIMULATION, PATIENCE, replied).await?.ok()?;
        // Clients reach the process that has replaced this one.
        let is_former = node.context.reporter.is_former.load(Ordering::Relaxed);
        (!is_former && !answer.as_ref().is_err_and(|why| why.status() >= 500)).then_some(answer)
    }

    /// Sends one registration. Returns whether it was answered.
    async fn register(&self, to: NodeId, context: &'static str, subject: &str, text: &str) -> bool {
        let schema = Schema { schema: text.to_owned(), ..Schema::default() };
        let request =
            Request::Register { subject: subject.into(), schema, normalize: false, serialized: false, force: false };
        let Some(answer) = self.ask_registry(to, request).await else { return false };
        let Ok(Answer::Schema(Schema { id: Some(id), version: Some(number), .. })) = answer else {
            self.report(|_| violation("a valid schema is registered", format!("n{to}, {subject}: {answer:?}")));
            return false;
        };
        self.sim.log(|| format!("n{to} has registered version {number} of {subject} with id {id}"));
        self.rules.borrow_mut().count("schema registered");
        self.report(|known| {
            let version = Version { context, subject: subject.into(), number, id, text: text.into() };
            known.versions.extend(Some(version).filter(|version| !known.versions.contains(version)));
            known.told(context, id, text)
        });
        true
    }

    /// Deletes a subject until that is answered. Returns false if the faults end first.
    async fn delete_subject(&self, subject: &str, permanent: bool) -> bool {
        while !self.is_ending() {
            self.pause_at_random(PAUSE_MAX).await;
            let Some(node) = self.any_node() else { continue };
            // It is refused if an earlier attempt has had its effect.
            if let Some(answer) =
                self.ask_registry(node, Request::DeleteSubject { subject: subject.into(), permanent }).await
            {
                self.sim.log(|| format!("n{node} deletes {subject}, permanently: {permanent}: {answer:?}"));
                if permanent && answer.is_ok() {
                    let mut rules = self.rules.borrow_mut();
                    rules.schemas.deletions.insert(subject.into(), Deletion::Confirmed);
                    rules.count("subject deleted");
                }
                return true;
            }
        }
        false
    }

    async fn write_schemas(self: Rc<Self>, writer: usize, context: &'static str) {
        for life in 0.. {
            let subject = format!("{context}s-{writer}-{life}");
            for number in 0..self.sim.roll(|rng| rng.between(1, 2)) {
                let (text, mut is_answered) = (text(&subject, number), false);
                while !is_answered {
                    self.pause_at_random(PAUSE_MAX).await;
                    if self.is_ending() {
                        return;
                    }
                    // Several instances of an application register the same schema at once.
                    let nodes: Vec<_> =
                        (0..self.sim.roll(|rng| rng.between(1, 2))).filter_map(|_| self.any_node()).collect();
                    let answers = join_all(nodes.into_iter().map(|to| self.register(to, context, &subject, &text)));
                    is_answered = answers.await.contains(&true);
                }
                let last = self.rules.borrow().schemas.versions.iter().rfind(|it| it.subject == subject).cloned();
                if let Some((node, version)) = self.any_node().zip(last) {
                    // A consumer meets the id at once.
                    self.look_up_id(node, &version).await;
                }
            }
            let fate = self.sim.roll(|rng| rng.below(16));
            if fate > 0 && self.delete_subject(&subject, false).await && fate > 1 {
                self.rules.borrow_mut().schemas.deletions.insert(subject.clone(), Deletion::Sent);
                self.delete_subject(&subject, true).await;
            }
        }
    }

    /// The id in the answer to a look-up, if the node has found one. `None` if it has not answered.
    async fn look_up(&self, node: NodeId, version: &Version, request: Request) -> Option<Option<i32>> {
        let found = match self.ask_registry(node, request).await? {
            Ok(Answer::Schema(found)) => {
                let id = found.id.unwrap_or(version.id);
                self.report(|known| known.told(version.context, id, &found.schema));
                Some(id)
            }
            _ => None,
        };
        self.sim.log(|| format!("n{node} finds {found:?} for id {} of {}", version.id, version.subject));
        self.rules.borrow_mut().count(if found.is_some() { "schema found" } else { "schema not found" });
        if !self.may_lack_schemas() {
            self.report(|known| known.check_found(version, found));
        }
        Some(found)
    }

    /// Returns whether the node has answered.
    async fn look_up_id(&self, node: NodeId, version: &Version) -> bool {
        let by_id = Request::ById { id: version.id, subject: version.context.into(), serialized: false, max_id: false };
        self.look_up(node, version, by_id).await.is_some()
    }

    /// Returns whether the node has answered.
    async fn look_up_version(&self, node: NodeId, version: &Version) -> bool {
        let is_deleted = self.rules.borrow().schemas.deletions.get(&version.subject) == Some(&Deletion::Confirmed);
        // A former leader may still return a deleted version that is named by its number.
        let (subject, number) = (version.subject.clone(), if is_deleted { LATEST } else { version.number });
        let request = Request::Version { subject, version: number, deleted: true, serialized: false };
        let Some(found) = self.look_up(node, version, request).await else { return false };
        if is_deleted && !self.may_lack_schemas() {
            self.report(|_| Schemas::check_deleted(version, found));
        }
        true
    }

    async fn read_schemas(self: Rc<Self>) {
        while !self.is_ending() {
            self.pause_at_random(PAUSE_MAX / 2).await;
            let version = {
                let known = &self.rules.borrow().schemas;
                let all = self.sim.roll(|rng| rng.once_in(4));
                let wanted = known.versions.iter().filter(|it| all || !known.deletions.contains_key(&it.subject));
                // A node that lags lacks the latest ones.
                let latest: Vec<_> = wanted.rev().take(if all { usize::MAX } else { 4 }).collect();
                self.sim.roll(|rng| rng.pick(&latest).copied().cloned())
            };
            let (Some((node, version)), simulation) = (self.any_node().zip(version), self.clone()) else { continue };
            let by_id = self.sim.roll(|rng| rng.once_in(2));
            // A node that hangs does not delay the next look-up.
            self.sim.spawn(SIMULATION, async move {
                match by_id {
                    true => simulation.look_up_id(node, &version).await,
                    false => simulation.look_up_version(node, &version).await,
                };
            });
        }
    }

    /// Moves the registry's log and its leader, and forces elections, as far as the scenario does that for other topics.
    async fn administer_schemas(self: Rc<Self>) {
        loop {
            self.pause_at_random(Duration::from_secs(4)).await;
            if self.is_ending() {
                return;
            }
            let Some((controller, log)) = self.controller().zip(self.schemas_log()) else { continue };
            let state = self.image().and_then(|image| image.partition(log.topic, log.partition).cloned());
            let Some(state) = state else { continue };
            let kind = match state.leader {
                None if self.scenario.may_lose => ElectionKind::Unclean,
                Some(_) if self.scenario.administers => {
                    let mut replicas = self.present();
                    replicas.rotate_left(self.sim.roll(|rng| rng.index(self.present().len())));
                    replicas.truncate(3);
                    let wanted =
                        [Reassignment { topic: names::SCHEMAS.into(), partition: 0, replicas: Some(replicas) }];
                    self.decide(
                        &controller,
                        move |image| controller::reassign_partitions(image, &wanted, true),
                        |_| {},
                    );
                    ElectionKind::Preferred
                }
                _ => continue,
            };
            self.elect_for_schemas(kind);
        }
    }

    fn elect_for_schemas(&self, kind: ElectionKind) {
        let Some(node) = self.controller() else { return };
        let elect = move |image: &Image| controller::elect_leaders(image, kind, &[(names::SCHEMAS.to_owned(), 0)]);
        self.decide(&node, elect, |_| {});
    }

    /// Repeats a request of a cluster without faults until it is answered.
    async fn until_answered(&self, what: &str, attempt: impl AsyncFn() -> bool) -> Result<(), Violation> {
        let deadline = self.sim.elapsed() + ANSWER_WITHIN;
        while !attempt().await {
            if self.sim.elapsed() > deadline {
                return violation("the cluster recovers in time", format!("the registry does not answer for {what}"));
            }
            self.pause_at_random(PAUSE_MAX).await;
        }
        Ok(())
    }

    /// At the end of a run, each context accepts a schema, and each node finds all that were not deleted.
    pub async fn check_schemas(&self) -> Result<(), Violation> {
        let nodes: Vec<_> = self.running().iter().map(|node| node.context.node).collect();
        for (context, node) in CONTEXTS.into_iter().zip(nodes.iter().cycle()) {
            let subject = format!("{context}last");
            self.until_answered(&subject, async || self.register(*node, context, &subject, &text(&subject, 0)).await)
                .await?;
        }
        let versions = self.rules.borrow().schemas.versions.clone();
        for (version, node) in versions.iter().zip(nodes.iter().cycle()) {
            self.until_answered(&version.subject, async || self.look_up_version(*node, version).await).await?;
            let is_kept = !self.rules.borrow().schemas.deletions.contains_key(&version.subject);
            for node in nodes.iter().filter(|_| is_kept) {
                self.until_answered(&version.subject, async || self.look_up_id(*node, version).await).await?;
            }
        }
        let mut rules = self.rules.borrow_mut();
        let log = rules.cluster.image.as_ref().and_then(|image| image.schemas_log());
        if log.and_then(|log| rules.cluster.histories.get(&log)).is_some_and(|history| history.start.0 > 0) {
            rules.count("log of schemas trimmed");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script;
    use chronik_core::metadata::Partition;
    use chronik_core::metadata::schema_ids::SCHEMA_IDS_SKIPPED;

    impl Simulation {
        /// Registers a schema in a new subject, and returns its id.
        async fn new_id(&self, node: NodeId, context: &'static str, name: &str) -> i32 {
            let subject = format!("{context}{name}");
            let register = async || self.register(node, context, &subject, &text(&subject, 0)).await;
            self.until_answered(&subject, register).await.expect("it is answered");
            self.rules.borrow().schemas.versions.last().expect("it is registered").id
        }

        async fn until_schemas(&self, is_so: impl Fn(&Partition) -> bool) -> Partition {
            loop {
                self.pause_at_random(PAUSE_MAX).await;
                let state = self.schemas_log().and_then(|log| self.image()?.partition(log.topic, 0).cloned());
                if let Some(state) = state.filter(&is_so) {
                    return state;
                }
            }
        }
    }

    #[test]
    fn a_forced_election_loses_schemas_but_gives_none_of_their_ids_to_others() {
        let ids = script::run_with(
            |scenario| (scenario.nodes, scenario.node.has_registry) = (5, true),
            async |simulation| {
                let kept = simulation.new_id(NodeId(1), "", "kept").await;
                let replicas = simulation.until_schemas(|it| it.isr.len() == 3).await.replicas;
                let (behind, others) = (replicas[2], &replicas[..2]);
                simulation.end(behind, false, false, true);
                simulation.until_schemas(|it| it.isr.len() == 2).await;
                let lost = [
                    simulation.new_id(others[0], "", "lost").await,
                    simulation.new_id(others[0], ":.a:", "lost").await,
                ];
                others.iter().for_each(|node| simulation.end(*node, false, false, true));
                simulation.start(behind);
                while simulation.until_schemas(|_| true).await.leader != Some(behind) {
                    simulation.elect_for_schemas(ElectionKind::Unclean);
                }
                others.iter().for_each(|node| simulation.start(*node));
                (
                    kept,
                    lost,
                    [simulation.new_id(behind, "", "new").await, simulation.new_id(behind, ":.a:", "new").await],
                )
            },
        );
        assert_eq!(ids, (1, [2, 1], [SCHEMA_IDS_SKIPPED + 2, SCHEMA_IDS_SKIPPED + 1]));
    }

    #[test]
    fn a_former_leader_that_is_cut_off_does_not_deny_a_schema_of_its_successor() {
        let answers = script::run_with(
            |scenario| scenario.node.has_registry = true,
            async |simulation| {
                simulation.new_id(NodeId(1), "", "first").await;
                let former = simulation.until_schemas(|it| it.isr.len() == 3).await.leader.expect("it has a leader");
                for other in simulation.ids().into_iter().filter(|id| *id != former) {
                    simulation.net.cut(former, other);
                    simulation.net.cut(other, former);
                }
                let next = simulation.until_schemas(|it| it.leader.is_some_and(|leader| leader != former)).await;
                simulation.new_id(next.leader.expect("it has a leader"), "", "second").await;
                let second = simulation.rules.borrow().schemas.versions[1].clone();
                let cut_off =
                    [simulation.look_up_id(former, &second).await, simulation.look_up_version(former, &second).await];
                simulation.net.mend_all();
                (cut_off, simulation.check_schemas().await)
            },
        );
        assert_eq!(answers, ([false; 2], Ok(())));
    }
}
