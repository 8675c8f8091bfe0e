//! Combines requests to other brokers. A few requests to a broker may be in progress, so that one whose response must wait does
//! not delay other transactions. Further entries are collected, and the next request contains all of them. So the number of
//! requests does not grow with the number of producers.

use chronik_core::ids::NodeId;
use chronik_runtime::lock;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

/// Entries of one request. A response must arrive within its timeout.
const ENTRIES_MAX: usize = 1_000;

/// The entries that wait for the next request, by broker.
pub struct Outbox<E> {
    /// Requests to one broker that may be in progress.
    requests_max: usize,
    /// A broker has a queue, which may be empty, while tasks send requests to it.
    queues: Mutex<BTreeMap<NodeId, Queue<E>>>,
}

struct Queue<E> {
    entries: VecDeque<E>,
    tasks: usize,
}

impl<E> Outbox<E> {
    pub fn new(requests_max: usize) -> Self {
        Self { requests_max, queues: Mutex::default() }
    }

    /// Adds an entry. Returns whether the caller must start a task that sends what [`Outbox::take`] returns, until that is
    /// empty.
    pub fn push(&self, node: NodeId, entry: E) -> bool {
        let mut queues = lock(&self.queues);
        let queue = queues.entry(node).or_insert_with(|| Queue { entries: VecDeque::new(), tasks: 0 });
        // The task that takes earlier entries also takes this one.
        let needs_task = queue.entries.is_empty() && queue.tasks < self.requests_max;
        queue.tasks += usize::from(needs_task);
        queue.entries.push_back(entry);
        needs_task
    }

    /// The entries of the next request. If there are none, the caller's task must end.
    pub fn take(&self, node: NodeId) -> Vec<E> {
        let mut queues = lock(&self.queues);
        let Some(queue) = queues.get_mut(&node) else { return Vec::new() };
        let taken: Vec<E> = queue.entries.drain(..queue.entries.len().min(ENTRIES_MAX)).collect();
        if taken.is_empty() {
            queue.tasks -= 1;
            if queue.tasks == 0 {
                queues.remove(&node);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_sends_everything_to_a_broker() {
        let outbox = Outbox::new(1);
        let (one, two) = (NodeId(1), NodeId(2));
        assert!(outbox.push(one, 'a') && !outbox.push(one, 'b') && outbox.push(two, 'c'));
        assert_eq!(outbox.take(one), ['a', 'b']);
        assert!(!outbox.push(one, 'd'), "the task is still sending");
        assert_eq!((outbox.take(one), outbox.take(one)), (vec!['d'], vec![]));
        assert!(outbox.push(one, 'e'), "the task has ended");
    }

    #[test]
    fn entries_wait_for_a_response_only_at_the_limit_of_requests() {
        let (outbox, node) = (Outbox::new(2), NodeId(1));
        assert!(outbox.push(node, 'a') && !outbox.push(node, 'b'), "the first task has not begun");
        assert_eq!(outbox.take(node), ['a', 'b']);
        assert!(outbox.push(node, 'c'));
        assert_eq!(outbox.take(node), ['c']);
        assert!(!outbox.push(node, 'd') && !outbox.push(node, 'e'), "two requests are in progress");
        assert_eq!((outbox.take(node), outbox.take(node)), (vec!['d', 'e'], vec![]));
        assert!(outbox.push(node, 'f'), "one task has ended");
    }
}
