//! StreamsGroupHeartbeat: a member joins with its topology, stays, reports its tasks, and learns its assignment.

use super::assignor::{self, Candidate, Work};
use super::records::{Change, Endpoint, InternalTopic, KeyValue, Member, Role, Streams, Tasks, Topology};
use super::{StreamsGroup, TaskOffsets, Volatile};
use crate::group::coordinator::{Coordinator, GroupError, NotConverted, Reply};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::epochs;
use crate::group::group_members::members::{self, LEAVE, LEAVE_FOR_A_WHILE, Sender};
use crate::group::group_members::records::{GroupEpoch, Partitions, TargetEpoch, without_epochs};
use crate::group::joining::after;
use crate::group::records::Change as GroupChange;
use crate::metadata::Image;
use crate::metadata::group_config::GroupType;
use crate::time::Now;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most internal topics that one heartbeat creates. Later heartbeats create the others.
const CREATED_MAX: usize = 500;

/// A StreamsGroupHeartbeat request. Fields that have not changed are `None`.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    pub group: String,
    pub member_id: String,
    /// 0 to join.
    pub epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: Option<i32>,
    /// Sent only to join. It must have passed [`Topology::check`].
    pub topology: Option<Topology>,
    pub owned: Option<Partitions<Tasks>>,
    pub process_id: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<Vec<KeyValue>>,
    /// The offsets of the member's state stores, and the end offsets.
    pub offsets: [Option<TaskOffsets>; 2],
    /// Asks all members to shut down.
    pub shuts_down: bool,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub epoch: i32,
    pub interval_ms: i32,
    pub statuses: Vec<Status>,
    /// `None` if it has not changed.
    pub assignment: Option<Partitions<Tasks>>,
    /// `None` for a member that leaves.
    pub endpoints: Option<Arc<Endpoints>>,
    /// The internal topics that the caller must create, if the client may.
    pub missing: Vec<InternalTopic>,
}

/// Why a member has no tasks, or must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

/// With Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

/// Where the application answers queries about which partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// A hash of the members, so that another coordinator has the same epoch for the same endpoints.
    pub epoch: i32,
    pub members: Vec<MemberEndpoint>,
}

/// An endpoint, and the input partitions of a member's tasks, by topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEndpoint {
    pub endpoint: Endpoint,
    pub active: Partitions<String>,
    pub standby: Partitions<String>,
}

impl<K> Coordinator<K> {
    /// Handles a heartbeat.
    pub fn streams_heartbeat(&mut self, now: Now, image: &Arc<Image>, beat: Heartbeat, key: K) {
        self.set_image(image);
        let reply = |answer: Result<Answer, _>| Reply::StreamsHeartbeat(answer.map(Box::new));
        let (id, instance_id, epoch) = (&beat.member_id, beat.instance_id.as_ref(), beat.epoch);
        let sender = Sender { id, instance_id, epoch, owned: beat.owned.as_ref() };
        self.decide(&beat.group, epoch == 0, key, reply, |this, edit| {
            let mut answer = if matches!(epoch, LEAVE | LEAVE_FOR_A_WHILE) {
                if members::leave::<Streams, K>(edit, &sender)? {
                    members::remove::<Streams, K>(now, edit, std::slice::from_ref(id));
                }
                Answer { epoch, ..Answer::default() }
            } else {
                this.prepare_streams_group(now, edit, epoch == 0)?;
                members::admit::<Streams, K>(edit, &sender, this.settings.streams_members_max)?;
                this.assign_tasks(now, edit, &beat)?
            };
            let shutdown_by = &mut edit.group.streams.volatile.shutdown_by;
            if beat.shuts_down {
                shutdown_by.get_or_insert_with(|| id.clone());
            }
            answer.statuses.extend(shutdown_by.as_ref().filter(|_| epoch >= 0).map(|member| Status {
                code: StatusCode::ShutdownApplication,
                detail: format!(
                    "Member {member} had a fatal error and has requested that the whole application shuts down."
                ),
            }));
            Ok(answer)
        });
    }

    /// Creates the group, or replaces a classic one without members. Its offsets stay.
    fn prepare_streams_group(&mut self, now: Now, edit: &mut Edit<'_, K>, joins: bool) -> Result<(), GroupError> {
        match edit.group.group_type() {
            Some(GroupType::Streams) => {}
            None if joins && edit.group.is_empty() => {
                if edit.group.stored.is_some() {
                    edit.apply(GroupChange::Generation { group: edit.id.to_owned(), stored: None });
                }
                edit.group.forget_generation();
                // The first members get this epoch while their assignment is delayed. With epoch 0 they would join again.
                edit.set(Change::Epoch(Some(GroupEpoch { epoch: 1, topics_hash: 0 })));
                edit.set(Change::TargetEpoch(Some(TargetEpoch { epoch: 1, calculated: 0 })));
            }
            None if joins => return Err(GroupError::NotConverted(NotConverted::Streams)),
            Some(_) if joins => return Err(GroupError::OtherType),
            _ => return Err(GroupError::NotFound),
        }
        if joins && edit.group.is_empty() {
            let delayed_until = Some(after(now, self.image.streams_group_config(edit.id).initial_rebalance_delay_ms));
            edit.group.streams.volatile = Volatile { delayed_until, ..Volatile::default() };
            edit.group.streams.checked = None;
        }
        Ok(())
    }

    fn assign_tasks(&mut self, now: Now, edit: &mut Edit<'_, K>, beat: &Heartbeat) -> Result<Answer, GroupError> {
        let (image, id) = (self.image.clone(), &beat.member_id);
        let standbys = image.streams_group_config(edit.id).standby_replicas;
        store_topology(edit, beat)?;
        let is_member_changed = store_member(edit, beat);
        let group = &mut edit.group.streams;
        if group.checked != Some(image.position().next) {
            group.volatile.layout = group.topology().map(|topology| topology.layout(&image));
        }
        check_tasks(group, beat)?;
        record_task_offsets(group, beat);
        epochs::update_epoch(&image, edit, is_member_changed, |group: &StreamsGroup| {
            let topics = group.topology().into_iter().flat_map(Topology::topics);
            epochs::topics_hash(&image, topics).wrapping_add(standbys.into())
        });
        let is_delayed = edit.group.streams.volatile.delayed_until.is_some_and(|until| now.monotonic < until);
        if !is_delayed {
            epochs::update_target(&image, now, edit, |group| assign(group, standbys));
        }
        let all_tasks = |group: &StreamsGroup, _: &Member| {
            let subtopologies = group.topology().into_iter().flat_map(|topology| &topology.subtopologies);
            let both = |id: &String| [Role::Active, Role::Standby].map(|role| Tasks { role, subtopology: id.clone() });
            subtopologies.flat_map(|one| both(&one.id)).collect()
        };
        let is_changed = members::adopt::<Streams, K>(now, edit, id, beat.owned.as_ref(), all_tasks);
        let times = image.group_times(GroupType::Streams, edit.id);
        self.renew_session::<Streams>(now, edit, id, times.session_timeout_ms);
        let group = &mut edit.group.streams;
        let endpoints = group.volatile.endpoints.take().unwrap_or_else(|| Arc::new(endpoints(group)));
        group.volatile.endpoints = Some(endpoints.clone());
        let current = group.current(id);
        // A member that lists other tasks may have missed the last response.
        let assignment = || without_epochs(&current.assigned);
        let is_sent = beat.epoch == 0 || is_changed || beat.owned.as_ref().is_some_and(|owned| *owned != assignment());
        Ok(Answer {
            epoch: current.epoch,
            interval_ms: times.heartbeat_interval_ms,
            statuses: statuses(group, id, is_delayed),
            assignment: is_sent.then(assignment),
            endpoints: Some(endpoints),
            missing: group.volatile.layout.iter().flat_map(|it| &it.missing).take(CREATED_MAX).cloned().collect(),
        })
    }
}

/// Stores the topology of the first member. A later one must have the same, or an older epoch.
fn store_topology<K>(edit: &mut Edit<'_, K>, beat: &Heartbeat) -> Result<(), GroupError> {
    match (edit.group.streams.topology(), &beat.topology) {
        (None, Some(topology)) => edit.set(Change::Own(String::new(), Some(topology.clone()))),
        (Some(known), Some(sent)) if sent.epoch >= known.epoch && sent != known => {
            return Err(GroupError::TopologyChanged);
        }
        _ => {}
    }
    Ok(())
}

/// Stores what a member has sent about itself. Returns whether the assignment may depend on the change.
fn store_member<K>(edit: &mut Edit<'_, K>, beat: &Heartbeat) -> bool {
    let known = edit.group.streams.members().get(&beat.member_id);
    let sends_nothing = beat.epoch != 0
        && [&beat.instance_id, &beat.rack_id, &beat.process_id].iter().all(|field| field.is_none())
        && (beat.rebalance_timeout_ms, &beat.topology, &beat.endpoint, &beat.tags) == (None, &None, &None, &None);
    // The tags can be large, so most heartbeats must not copy them.
    if sends_nothing && known.is_some_and(|it| (&it.client_id, &it.client_host) == (&beat.client_id, &beat.client_host))
    {
        return false;
    }
    let before = known.cloned().unwrap_or_default();
    let member = Member {
        instance_id: beat.instance_id.clone().or(before.instance_id),
        rack_id: beat.rack_id.clone().or(before.rack_id),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        rebalance_timeout_ms: beat.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
        topology_epoch: beat.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
        process_id: beat.process_id.clone().unwrap_or(before.process_id),
        // A member that joins sends all that it has.
        endpoint: beat.endpoint.clone().or(before.endpoint.filter(|_| beat.epoch != 0)),
        tags: beat.tags.clone().unwrap_or(before.tags),
    };
    let matters = known.is_none_or(|known| known.process_id != member.process_id);
    if known != Some(&member) {
        edit.set(Change::Member(beat.member_id.clone(), Some(member)));
    }
    matters
}

/// Refuses tasks that the topology does not have. A member may list those that it had before a topic was created anew.
fn check_tasks(group: &StreamsGroup, beat: &Heartbeat) -> Result<(), GroupError> {
    let Some(layout) = group.volatile.layout.as_ref().filter(|layout| layout.problem.is_none()) else { return Ok(()) };
    let is_known = |tasks: &Tasks, partition: i32| {
        layout.tasks.get(&tasks.subtopology).is_some_and(|count| (0..*count).contains(&partition))
            || group.current(&beat.member_id).held_since(tasks, partition).is_some()
    };
    let mut owned = beat.owned.iter().flatten();
    let are_known = owned.all(|(tasks, partitions)| partitions.iter().all(|partition| is_known(tasks, *partition)));
    if are_known { Ok(()) } else { Err(GroupError::UnknownTask) }
}

/// Keeps the offsets that a member reports for tasks of the topology.
fn record_task_offsets(group: &mut StreamsGroup, beat: &Heartbeat) {
    if beat.offsets.iter().all(Option::is_none) {
        return;
    }
    let mut all = std::mem::take(&mut group.volatile.offsets);
    all.retain(|member, _| group.members().contains_key(member));
    let exists = |(subtopology, partition): &(String, i32)| {
        let count = group.volatile.layout.as_ref().and_then(|layout| layout.tasks.get(subtopology));
        count.is_some_and(|count| (0..*count).contains(partition))
    };
    for (known, sent) in all.entry(beat.member_id.clone()).or_default().iter_mut().zip(&beat.offsets) {
        if let Some(sent) = sent {
            *known = sent.iter().filter(|(task, _)| exists(task)).map(|(task, at)| (task.clone(), *at)).collect();
        }
    }
    group.volatile.offsets = all;
}

fn assign(group: &StreamsGroup, standbys: i32) -> Vec<Partitions<Tasks>> {
    let counts = group.volatile.layout.iter().flat_map(|layout| &layout.tasks);
    let work = counts.filter_map(|(id, tasks)| {
        let has_state = !group.topology()?.subtopology(id)?.changelogs.is_empty();
        Some(Work { subtopology: id, tasks: *tasks, has_state })
    });
    let candidates = group.members().iter().map(|(id, member)| Candidate {
        process_id: &member.process_id,
        previous: group.targets().get(id).map(|target| &target.partitions),
        states: group.volatile.offsets.get(id).map(|[offsets, _]| offsets),
    });
    let standbys = usize::try_from(standbys).unwrap_or(0);
    assignor::assign(&candidates.collect::<Vec<_>>(), &work.collect::<Vec<_>>(), standbys)
}

fn statuses(group: &StreamsGroup, id: &str, is_delayed: bool) -> Vec<Status> {
    let mut statuses = Vec::new();
    if let (Some(member), Some(topology)) = (group.members().get(id), group.topology())
        && member.topology_epoch < topology.epoch
    {
        let (own, latest) = (member.topology_epoch, topology.epoch);
        let detail = format!("The member's topology has epoch {own}, but the group's has {latest}.");
        statuses.push(Status { code: StatusCode::StaleTopology, detail });
    }
    if group.target_epoch().epoch < group.epoch().epoch {
        let setting = if is_delayed { "streams.initial.rebalance.delay.ms" } else { "streams.assignment.interval.ms" };
        let detail = format!("The assignment is delayed by {setting}.");
        statuses.push(Status { code: StatusCode::AssignmentDelayed, detail });
    }
    statuses.extend(group.volatile.layout.iter().filter_map(|layout| layout.problem.clone()));
    statuses
}

fn endpoints(group: &StreamsGroup) -> Endpoints {
    let (Some(topology), Some(layout)) = (group.topology(), &group.volatile.layout) else {
        return Endpoints::default();
    };
    let inputs = |member: &str, role: Role| {
        let mut inputs = Partitions::new();
        for (tasks, partitions) in group.current(member).assigned.iter().filter(|(tasks, _)| tasks.role == role) {
            for topic in topology.subtopology(&tasks.subtopology).into_iter().flat_map(|one| one.input_topics()) {
                let count = layout.partitions.get(topic).copied().unwrap_or(0);
                let existing: BTreeSet<i32> = partitions.range(..count).map(|(partition, _)| *partition).collect();
                inputs.insert(topic.clone(), existing);
            }
        }
        inputs
    };
    let members = group.members().iter().filter_map(|(id, member)| {
        let endpoint = member.endpoint.clone()?;
        Some(MemberEndpoint { endpoint, active: inputs(id, Role::Active), standby: inputs(id, Role::Standby) })
    });
    let members: Vec<MemberEndpoint> = members.collect();
    // Clients begin with a negative epoch or with 0.
    let epoch =
        if members.is_empty() { 0 } else { (epochs::hash(format!("{members:?}").bytes()) as i32 & i32::MAX).max(1) };
    Endpoints { epoch, members }
}
