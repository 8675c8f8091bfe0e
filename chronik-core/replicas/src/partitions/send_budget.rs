//! Bounds the records that leaders have read for followers, and that the transport has not taken yet.
//!
//! | Followers | Part of `replication.memory_bytes` for one node | For all nodes |
//! |---|---|---|
//! | in sync | 1/4 | 3/4 |
//! | catching up | 1/16 | 1/4 |
//!
//! A node that uses nothing may always have one message, so that slow nodes do not stop the others. A message has at least one
//! batch, which may exceed its permit. Streams that wait are served by their [`Urgency`], and then in turn. While none waits, a permit
//! takes no lock.

use chronik_core::driver::budget::{SendBudget, Urgency};
use chronik_core::ids::NodeId;
use chronik_core::replication::{Account, Permit};
use chronik_runtime::tasks::Tasks;
use chronik_runtime::{Runtime, lock, yield_now};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Notify;

/// Files that are sent to one node at a time. Each has a descriptor on both nodes, and the follower holds up to one credit of its
/// bytes while its disk is busy.
const FILES_PER_NODE_MAX: u64 = 8;

/// The partition of a stream that waits.
pub(super) trait Resume: Send + Sync {
    fn resume(self: Arc<Self>, to: NodeId, urgency: Urgency, permit: Permit);
}

/// The budget of this node.
pub(super) struct Budget {
    in_sync: Arc<Pool>,
    catch_up: Arc<Pool>,
    files: Arc<Pool>,
    peers: Mutex<BTreeMap<NodeId, Arc<Peer>>>,
}

struct Peer {
    in_sync: Arc<Share>,
    catch_up: Arc<Share>,
    files: Arc<Share>,
}

#[derive(Default)]
struct Pool {
    max: u64,
    share_max: u64,
    used: AtomicU64,
    waiting: AtomicUsize,
    /// Notified when a waiting stream may have budget.
    changed: Notify,
    queues: Mutex<Queues>,
}

/// What one node uses of a pool.
struct Share {
    pool: Arc<Pool>,
    used: AtomicU64,
    waiting: AtomicUsize,
}

#[derive(Default)]
struct Queues {
    /// At most one entry for each stream and urgency, by urgency and arrival.
    by_node: BTreeMap<NodeId, BTreeMap<(Urgency, u64), Waiting>>,
    arrivals: u64,
    has_task: bool,
}

struct Waiting {
    partition: Weak<dyn Resume>,
    share: Arc<Share>,
    bytes: u64,
}

impl Budget {
    pub fn new(bytes: u64) -> Self {
        let pool = |share_max: u64, max| Arc::new(Pool { max, share_max: share_max.max(1), ..Pool::default() });
        Self {
            in_sync: pool(bytes / 4, bytes / 4 * 3),
            catch_up: pool(bytes / 16, bytes / 4),
            files: pool(FILES_PER_NODE_MAX, u64::MAX),
            peers: Mutex::default(),
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.in_sync.used.load(SeqCst) + self.catch_up.used.load(SeqCst)
    }

    pub fn access(self: &Arc<Self>, partition: Weak<dyn Resume>, runtime: Runtime) -> Box<dyn SendBudget> {
        Box::new(Access { budget: self.clone(), partition, runtime, peers: Vec::new() })
    }

    fn peer(&self, node: NodeId) -> Arc<Peer> {
        let share = |pool: &Arc<Pool>| Arc::new(Share { pool: pool.clone(), used: 0.into(), waiting: 0.into() });
        let new = || Peer { in_sync: share(&self.in_sync), catch_up: share(&self.catch_up), files: share(&self.files) };
        lock(&self.peers).entry(node).or_insert_with(|| Arc::new(new())).clone()
    }
}

impl Share {
    /// Threads that ask at the same moment may each exceed the limits by one message.
    fn has_room(&self) -> bool {
        let used = self.used.load(SeqCst);
        used == 0 || (used < self.pool.share_max && self.pool.used.load(SeqCst) < self.pool.max)
    }

    fn permit(self: &Arc<Self>, urgency: Urgency, bytes: u64) -> Permit {
        Permit::new(self.clone(), bytes.min(self.pool.share_max), urgency != Urgency::InSync)
    }
}

impl Account for Share {
    fn take(&self, bytes: u64) {
        self.used.fetch_add(bytes, SeqCst);
        self.pool.used.fetch_add(bytes, SeqCst);
    }

    fn give_back(&self, bytes: u64) {
        self.used.fetch_sub(bytes, SeqCst);
        let was_full = self.pool.used.fetch_sub(bytes, SeqCst) >= self.pool.max;
        if if was_full { &self.pool.waiting } else { &self.waiting }.load(SeqCst) > 0 {
            self.pool.changed.notify_one();
        }
    }
}

impl Pool {
    fn queue(self: &Arc<Self>, to: NodeId, urgency: Urgency, waiting: Waiting, runtime: &Runtime) {
        let mut queues = lock(&self.queues);
        self.waiting.fetch_add(1, SeqCst);
        waiting.share.waiting.fetch_add(1, SeqCst);
        queues.arrivals += 1;
        let priority = (urgency, queues.arrivals);
        queues.by_node.entry(to).or_default().insert(priority, waiting);
        let has_task = std::mem::replace(&mut queues.has_task, true);
        drop(queues);
        if has_task { self.changed.notify_one() } else { runtime.spawn(self.clone().serve(runtime.tasks().clone())) }
    }

    /// Runs while streams wait.
    async fn serve(self: Arc<Self>, tasks: Tasks) {
        loop {
            while let Some((to, urgency, Waiting { partition, share, bytes })) = self.next() {
                if let Some(partition) = partition.upgrade() {
                    // A panic must not stop the other streams.
                    let resume = || partition.resume(to, urgency, share.permit(urgency, bytes));
                    let _is_reported = tasks.named("replication streams").once().call(resume);
                }
                // Without a session, permits return at once.
                yield_now().await;
            }
            {
                let mut queues = lock(&self.queues);
                queues.has_task = self.waiting.load(SeqCst) > 0;
                if !queues.has_task {
                    return;
                }
            }
            self.changed.notified().await;
        }
    }

    /// Takes the first stream whose node has budget.
    fn next(&self) -> Option<(NodeId, Urgency, Waiting)> {
        let mut queues = lock(&self.queues);
        let firsts = queues.by_node.iter_mut().filter_map(|(to, queue)| Some((*to, queue.first_entry()?)));
        let (to, first) = firsts.filter(|(_, it)| it.get().share.has_room()).min_by_key(|(_, it)| *it.key())?;
        let ((urgency, _), waiting) = first.remove_entry();
        self.waiting.fetch_sub(1, SeqCst);
        waiting.share.waiting.fetch_sub(1, SeqCst);
        Some((to, urgency, waiting))
    }
}

/// One partition's access.
struct Access {
    budget: Arc<Budget>,
    partition: Weak<dyn Resume>,
    runtime: Runtime,
    /// The nodes that it has sent to.
    peers: Vec<(NodeId, Arc<Peer>)>,
}

impl Access {
    fn index_of(&mut self, to: NodeId) -> usize {
        self.peers.iter().position(|(node, _)| *node == to).unwrap_or_else(|| {
            self.peers.push((to, self.budget.peer(to)));
            self.peers.len() - 1
        })
    }
}

impl SendBudget for Access {
    fn ask(&mut self, to: NodeId, urgency: Urgency, bytes: u64) -> Option<Permit> {
        let index = self.index_of(to);
        let (_, peer) = &self.peers[index];
        let share = if urgency == Urgency::InSync { &peer.in_sync } else { &peer.catch_up };
        if share.waiting.load(SeqCst) == 0 && share.has_room() {
            return Some(share.permit(urgency, bytes));
        }
        let waiting = Waiting { partition: self.partition.clone(), share: share.clone(), bytes };
        share.pool.queue(to, urgency, waiting, &self.runtime);
        None
    }

    fn ask_for_file(&mut self, to: NodeId) -> Option<Permit> {
        let index = self.index_of(to);
        let files = &self.peers[index].1.files;
        files.has_room().then(|| files.permit(Urgency::CatchUp, 1))
    }
}

#[cfg(test)]
mod tests;
