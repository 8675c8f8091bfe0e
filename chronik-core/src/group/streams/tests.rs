//! Streams groups, with members that behave like the threads of Kafka Streams.

mod assignor;
mod layout;
mod random;
mod rules;

use super::StreamsGroup;
use super::heartbeat::{Answer, Heartbeat, StatusCode};
use super::records::{InternalTopic, Role, Subtopology, Tasks, Topology};
use crate::coordinator::simulation::{self, Simulation};
use crate::group::consumer::tests::{grow, settings, topic};
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::group_members::members::LEAVE;
use crate::group::group_members::records::Partitions;
use crate::metadata::{ClusterDefaults, Image};
use std::collections::BTreeSet;
use std::sync::Arc;

const GROUP: &str = "g";

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }
}

/// Topics that begin with `r` are repartition topics, those with `c` are changelogs.
fn subtopology(id: &str, reads: &[&str], writes: &[&str]) -> Subtopology {
    let with = |all: &[&str], is_wanted: fn(&str) -> bool| -> Vec<String> {
        all.iter().filter(|name| is_wanted(name)).map(|name| (*name).to_owned()).collect()
    };
    let flexible = |names: Vec<String>| names.iter().map(|name| internal(name, 0)).collect();
    Subtopology {
        id: id.into(),
        sources: with(reads, |name| !name.starts_with('r')),
        repartition_sources: flexible(with(reads, |name| name.starts_with('r'))),
        repartition_sinks: with(writes, |name| name.starts_with('r')),
        changelogs: flexible(with(writes, |name| name.starts_with('c'))),
        ..Subtopology::default()
    }
}

/// Subtopology 0 has no state, and 1 has.
fn word_count() -> Topology {
    Topology { epoch: 0, subtopologies: vec![subtopology("0", &["in"], &["re"]), subtopology("1", &["re"], &["ch"])] }
}

fn image_with(standbys: i32, topics: &[(&str, i32)]) -> Arc<Image> {
    let mut defaults = ClusterDefaults::default();
    defaults.groups.standby_replicas.default = standbys;
    grow(&Arc::new(Image::empty(defaults)), topics)
}

/// The subtopologies and partitions of the tasks in one role.
fn in_role(tasks: &Partitions<Tasks>, role: Role) -> BTreeSet<(String, i32)> {
    let of_role = tasks.iter().filter(|(tasks, _)| tasks.role == role);
    of_role.flat_map(|(tasks, all)| all.iter().map(|partition| (tasks.subtopology.clone(), *partition))).collect()
}

/// The numbers of active tasks and of standby tasks. Fails if a task is active twice, or if a process has it twice.
fn count_tasks<'a>(members: impl IntoIterator<Item = (&'a str, &'a Partitions<Tasks>)>) -> (usize, usize) {
    let (mut active, mut in_processes) = (BTreeSet::new(), BTreeSet::new());
    for (process, tasks) in members {
        for role in [Role::Active, Role::Standby] {
            for task in in_role(tasks, role) {
                assert!(role == Role::Standby || active.insert(task.clone()), "{task:?} is active twice");
                assert!(in_processes.insert((process, task.clone())), "process {process} has {task:?} twice");
            }
        }
    }
    (active.len(), in_processes.len() - active.len())
}

fn owned<'a>(clients: impl IntoIterator<Item = &'a Client>) -> (usize, usize) {
    count_tasks(clients.into_iter().map(|client| (client.process.as_str(), &client.owned)))
}

struct World {
    sim: Simulation<Coordinator<u64>>,
    image: Arc<Image>,
}

impl World {
    fn new(standbys: i32, topics: &[(&str, i32)]) -> Self {
        Self { sim: Simulation::of(Coordinator::new(settings())), image: image_with(standbys, topics) }
    }

    /// Has all topics of [`word_count`].
    fn ready(standbys: i32, partitions: i32) -> Self {
        Self::new(standbys, &["in", "re", "ch"].map(|name| (name, partitions)))
    }

    fn beat(&mut self, beat: Heartbeat) -> Result<Answer, GroupError> {
        self.sim.coordinator.streams_heartbeat(self.sim.now(), &self.image, beat, 0);
        self.sim.commit_writes();
        match self.sim.replies.remove(&0) {
            Some(Reply::StreamsHeartbeat(answer)) => answer.map(|answer| *answer),
            other => panic!("{other:?}"),
        }
    }

    fn group(&self) -> Option<&StreamsGroup> {
        self.sim.coordinator.group(GROUP).map(|group| &group.streams)
    }

    fn state(&self) -> &'static str {
        self.sim.coordinator.group(GROUP).map_or("Dead", |group| group.state_name())
    }

    /// Stops the coordinator and reads its log. The successor must have the same records.
    fn restart(&mut self) {
        self.sim.commit_writes();
        let records = |world: &Self| world.group().into_iter().flat_map(StreamsGroup::records).collect::<Vec<_>>();
        let before = records(self);
        let mut successor = Coordinator::new(settings());
        simulation::replay(&mut successor, &self.sim.log.records[self.sim.log.start..self.sim.log.committed]);
        successor.loaded(self.sim.now(), |_, _| false);
        self.sim.coordinator = successor;
        assert_eq!(records(self), before);
        self.sim.commit_writes();
    }

    /// Lets all clients send heartbeats for this many seconds.
    fn run(&mut self, clients: &mut [Client], seconds: usize) {
        for _ in 0..seconds {
            self.sim.pass(1_000);
            clients.iter_mut().for_each(|client| drop(client.turn(self)));
        }
    }

    fn settle(&mut self, clients: &mut [Client]) {
        self.run(clients, 12);
        assert_eq!(self.state(), "Stable");
    }
}

/// A thread of an application.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    process: String,
    instance: Option<String>,
    epoch: i32,
    owned: Partitions<Tasks>,
    /// Its last assignment, which it has not adopted yet.
    assigned: Option<Partitions<Tasks>>,
    /// The next heartbeat reports the tasks.
    must_report: bool,
}

impl Client {
    /// The first letter of the id names the process.
    fn new(id: &str) -> Self {
        Self { id: id.into(), process: id[..1].into(), ..Self::default() }
    }

    /// What the client sends now: everything when it joins, otherwise only what has changed.
    fn request(&self) -> Heartbeat {
        let joins = self.epoch == 0;
        Heartbeat {
            group: GROUP.into(),
            member_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: joins.then_some(20_000),
            topology: joins.then(word_count),
            process_id: joins.then(|| self.process.clone()),
            owned: (joins || self.must_report).then(|| self.owned.clone()),
            ..Heartbeat::default()
        }
    }

    /// Sends a heartbeat, and does not adopt its assignment yet. An error gives an empty answer.
    fn beat(&mut self, world: &mut World) -> Answer {
        match world.beat(self.request()) {
            Ok(answer) => {
                (self.epoch, self.must_report) = (answer.epoch, false);
                self.assigned = answer.assignment.clone().or(self.assigned.take());
                return answer;
            }
            Err(GroupError::FencedMemberEpoch | GroupError::UnknownMember | GroupError::NotFound) => {
                (self.epoch, self.assigned, self.owned) = (0, None, Partitions::new());
            }
            Err(GroupError::NotAvailable) => self.must_report = true,
            Err(other) => panic!("{}: {other}", self.id),
        }
        Answer::default()
    }

    fn turn(&mut self, world: &mut World) -> Answer {
        let answer = self.beat(world);
        if let Some(assigned) = self.assigned.take() {
            self.must_report |= self.owned != assigned;
            self.owned = assigned;
        }
        answer
    }

    fn leave(&self, world: &mut World) {
        world.beat(Heartbeat { epoch: LEAVE, ..self.request() }).expect("it is a member");
    }
}
