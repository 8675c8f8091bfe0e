//! Nodes that are replaced while they run, because they are isolated and considered dead. A replaced node must learn
//! this from the first member that it reaches, and no other node may be told so.

use crate::check::Violation;
use crate::facts::Fact;
use crate::node::Node;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::MemberDirectories;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval at which nodes exchange information. Real nodes dial each other at least once a second, and exchange it
/// when a session begins.
const MEET_EVERY: Duration = Duration::from_millis(250);
/// A replaced node that reaches a member must know it within this time, a broker's session.
const NOTICES_WITHIN: Duration = Duration::from_secs(2);

/// A process whose node has another data directory now.
pub struct ReplacedProcess {
    node: Rc<Node>,
    /// The time when the network connects it to other nodes again.
    reaches_from: Duration,
    /// The time since when a reachable member knows of the replacement.
    misled_since: Option<Duration>,
}

impl Simulation {
    /// Isolates the node and starts another process in its place with blank disks. The original process continues with
    /// the original disks.
    pub fn replace(self: &Rc<Self>, id: NodeId, span: Duration) {
        let Some(node) = self.node(id) else { return };
        node.context.reporter.is_former.store(true, Ordering::Relaxed);
        self.net.leave(id, false);
        let disks = self.blank_disks(id);
        self.with_slot(id, |slot| {
            slot.disks.end_hangs();
            slot.node = None;
            slot.disks = disks;
            slot.begins = false;
            slot.is_new = true;
            slot.machine += 1;
        });
        self.facts.push(Fact::Ended { node: id, power: false, disk: true });
        let reaches_from = self.sim.elapsed() + span;
        self.replaced_processes.borrow_mut().push(ReplacedProcess { node, reaches_from, misled_since: None });
        self.start(id);
    }

    /// There are no faults from now on: replaced processes can reach the other nodes too.
    pub fn reconnect_replaced(&self) {
        let now = self.sim.elapsed();
        self.replaced_processes
            .borrow_mut()
            .iter_mut()
            .for_each(|replaced| replaced.reaches_from = replaced.reaches_from.min(now));
    }

    /// Exchanges information about data directories between nodes, and checks the rules.
    pub async fn exchange_members(self: Rc<Self>) {
        loop {
            self.sim.sleep(SIMULATION, MEET_EVERY).await;
            if let Some(violation) = self.misinformed_member().or_else(|| self.uninformed_replaced_process()) {
                self.sim.log(|| format!("!! {}: {}", violation.rule, violation.what));
                self.rules.borrow_mut().violation.get_or_insert(violation);
                return;
            }
        }
    }

    fn misinformed_member(&self) -> Option<Violation> {
        let running = self.running();
        let members: Vec<_> = running.iter().filter_map(|node| node.network()).collect();
        for one in &members {
            for other in members.iter().filter(|other| other.own().node() != one.own().node()) {
                if one.inform(other.own().node(), &other.member_directories()) {
                    let what = format!("n{} by n{}", one.own().node(), other.own().node());
                    return Some(Violation { rule: "no current member is told that it was replaced", what });
                }
            }
        }
        None
    }

    fn uninformed_replaced_process(&self) -> Option<Violation> {
        let now = self.sim.elapsed();
        let members: Vec<_> = self.running().iter().filter_map(|node| node.network()).collect();
        let mut replaced_processes = self.replaced_processes.borrow_mut();
        for replaced in replaced_processes.iter_mut().filter(|replaced| replaced.reaches_from <= now) {
            let Some(network) = replaced.node.network() else { continue };
            let own = network.own().clone();
            let (mut is_reported, mut is_known) = (false, false);
            for member in members.iter().filter(|member| member.own().node() != own.node()) {
                let member_directories = member.member_directories();
                // A member whose metadata is older than that of the replaced process may know only an earlier directory.
                let as_of = |member_directories: &MemberDirectories| member_directories.told(own.node()).as_of;
                let is_newer = as_of(&member_directories) > as_of(&network.member_directories());
                is_known |= is_newer
                    && member_directories.has_node(own.node())
                    && !member_directories.has(own.node(), own.directory_id());
                is_reported |= network.inform(member.own().node(), &member_directories);
            }
            // A process that has learned of its replacement exits by itself.
            if !is_reported && is_known {
                let since = *replaced.misled_since.get_or_insert(now);
                if now.saturating_sub(since) > NOTICES_WITHIN {
                    let what = format!("n{} still uses its former directory", own.node());
                    return Some(Violation { rule: "a replaced node learns it within a session", what });
                }
            }
        }
        replaced_processes.retain(|replaced| {
            let goes_on = replaced.node.context.gave_up.borrow().is_none();
            if !goes_on {
                self.rules.borrow_mut().count("replaced node noticed");
                self.sim.end(replaced.node.context.process);
            }
            goes_on
        });
        None
    }

    /// Ends the replaced processes after the run.
    pub fn end_replaced(&self) {
        self.replaced_processes.borrow_mut().drain(..).for_each(|replaced| self.sim.end(replaced.node.context.process));
    }
}
