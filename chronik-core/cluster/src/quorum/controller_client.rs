//! Requests to the cluster's controller.
//!
//! [`ControllerClient::send`] repeats a request until a controller has answered it. This is safe because a broker's
//! request may be decided twice. [`ControllerClient::forward`] carries a client's request. It repeats the request only
//! if the connection to the controller broke, as Kafka's brokers do; the client may then learn that its change has
//! already been made.

use super::demotion_reasons::OwnDemotionReasons;
use super::network::RaftNetwork;
use super::node::LocalRequest;
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::cluster_space::ClusterSpace;
use chronik_core::metadata::controller::HeartbeatAnswer;
use chronik_core::metadata::demotion_reasons::{DemotionReason, DemotionReasons};
use chronik_core::metadata::raft::Role;
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::outlier::confirmation::{Confirmation, Followers, Standing};
use chronik_core::outlier::slow_disk::DiskTimes;
use chronik_core::raft_transport::Message;
use chronik_core::time::Monotonic;
use chronik_proto_cluster::frames::ASK_CONTROLLER;
use chronik_replicas::metadata::outage::Unwritable;
use chronik_replicas::partitions::table::waits::Wait;
use chronik_runtime::{Runtime, lock, watch};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Timeout of one attempt of [`ControllerClient::send`]: longer than a disk sync on a majority of the voters.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause between attempts while there is no controller.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Why a request has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    #[error("there is no controller now")]
    NoController,
    #[error("the controller has not answered; whether it has decided is not known")]
    TimedOut,
}

/// A request without an answer yet. Dropping it ends the request without an answer.
struct PendingRequest {
    node: NodeId,
    reply: oneshot::Sender<Bytes>,
}

/// The result of one attempt.
enum Attempt {
    Answered(Answer),
    /// The request was not sent.
    NotSent,
    /// The connection broke. The request may have been decided.
    Broken,
    TimedOut,
}

/// Sends requests to the node that is the controller.
pub struct ControllerClient {
    runtime: Runtime,
    own: NodeId,
    transport: Arc<dyn RaftNetwork>,
    roles: watch::Receiver<Role>,
    locals: mpsc::Sender<LocalRequest>,
    pending: Mutex<BTreeMap<u64, PendingRequest>>,
    next: AtomicU64,
    /// The demotion reasons of all brokers, from the controller's last answer to a heartbeat.
    demotion_reasons: Mutex<Arc<DemotionReasons>>,
    /// See [`Self::cluster_space`].
    pub(super) cluster_space: Mutex<Arc<ClusterSpace>>,
    /// The state of this node's metadata log, for its heartbeats.
    pub(super) unwritable: Mutex<Option<Unwritable>>,
    /// Why this broker should not lead partitions.
    pub own_demotion_reasons: Arc<OwnDemotionReasons>,
    /// When the controller has last answered a heartbeat.
    pub(super) answered_at: Mutex<Option<Monotonic>>,
    pub(super) confirmation: Mutex<Confirmation>,
    /// The longest wait of this node's replicas for their logs.
    pub storage_wait: Mutex<Option<Wait>>,
    /// The waits that have ended, here and on the peers.
    pub disk_times: Mutex<DiskTimes>,
    /// The error of the tests of the data directory.
    pub data_directory_error: Mutex<Option<String>>,
    /// On the controller: until when no leadership returns to a broker, because it has damaged replicas.
    pub(crate) damaged_until: Mutex<BTreeMap<NodeId, Monotonic>>,
    /// The followers that lag, and the brokers that large packets do not reach: see [`super::large_packets`].
    pub(super) lagging: Mutex<BTreeSet<NodeId>>,
    pub(super) lossy: Mutex<BTreeSet<NodeId>>,
}

impl ControllerClient {
    pub fn new(
        runtime: Runtime,
        own: NodeId,
        transport: Arc<dyn RaftNetwork>,
        roles: watch::Receiver<Role>,
        locals: mpsc::Sender<LocalRequest>,
    ) -> Arc<Self> {
        // A random start: answers to a previous process of this node may still arrive, and must not match new numbers.
        let first = u64::from(runtime.seed() as u32) << 32;
        Arc::new(Self {
            runtime,
            own,
            transport,
            roles,
            locals,
            pending: Mutex::default(),
            next: AtomicU64::new(first + 1),
            demotion_reasons: Mutex::default(),
            cluster_space: Mutex::default(),
            unwritable: Mutex::default(),
            own_demotion_reasons: Arc::default(),
            answered_at: Mutex::default(),
            confirmation: Mutex::default(),
            storage_wait: Mutex::default(),
            disk_times: Mutex::default(),
            data_directory_error: Mutex::default(),
            damaged_until: Mutex::default(),
            lagging: Mutex::default(),
            lossy: Mutex::default(),
        })
    }

    pub(super) fn has_damaged_replicas(&self, node: NodeId) -> bool {
        lock(&self.damaged_until).get(&node).is_some_and(|until| self.runtime.monotonic() < *until)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, PendingRequest>> {
        lock(&self.pending)
    }

    /// The current controller, as far as this node knows.
    pub fn controller(&self) -> Option<NodeId> {
        self.roles.borrow().leader
    }

    pub fn is_controller(&self) -> bool {
        let role = *self.roles.borrow();
        role.is_leader && role.applied_own_term
    }

    /// See [`Confirmation::confirms`].
    pub(crate) fn confirms_leader(&self, followers: Followers, session: Duration) -> bool {
        let is_impaired = self.own_demotion_reasons.has(DemotionReason::impairs) || lock(&self.unwritable).is_some();
        let node = Standing { is_controller: self.is_controller(), is_impaired, session };
        lock(&self.confirmation).confirms(node, followers, self.runtime.monotonic())
    }

    /// Why brokers should not lead partitions, as far as this node knows from the controller.
    pub fn demotion_reasons(&self) -> Arc<DemotionReasons> {
        lock(&self.demotion_reasons).clone()
    }

    /// The last measurement of the disks, if this node is the controller and copies need one. Otherwise it is empty.
    pub fn cluster_space(&self) -> Arc<ClusterSpace> {
        lock(&self.cluster_space).clone()
    }

    /// Completes the request with this number.
    pub fn deliver(&self, number: u64, body: Bytes) {
        if let Some(pending) = self.lock().remove(&number) {
            let _ = pending.reply.send(body);
        }
    }

    /// Ends all requests to a node whose session has ended: their answers will not arrive.
    pub(crate) fn session_lost(&self, node: NodeId) {
        self.lock().retain(|_, pending| pending.node != node);
    }

    /// Sends the request to the controller, again if needed, until it is decided or `timeout` has passed.
    pub async fn send(&self, request: &Request, timeout: Duration) -> Result<Answer, ControllerError> {
        self.send_until_decided(request, timeout, true).await
    }

    /// Forwards a client's request to the controller. If the controller does not answer in time, it is not sent again.
    pub async fn forward(&self, request: &Request, timeout: Duration) -> Result<Answer, ControllerError> {
        self.send_until_decided(request, timeout, false).await
    }

    /// With `repeats`, the request is also sent again if its outcome is unknown or an attempt has timed out.
    async fn send_until_decided(
        &self,
        request: &Request,
        timeout: Duration,
        repeats: bool,
    ) -> Result<Answer, ControllerError> {
        let deadline = self.runtime.monotonic() + timeout;
        let mut hint = None;
        let mut sent = false;
        loop {
            let left = deadline.0.saturating_sub(self.runtime.monotonic().0);
            if left.is_zero() {
                return Err(if sent { ControllerError::TimedOut } else { ControllerError::NoController });
            }
            let Some(to) = hint.take().or_else(|| self.controller()) else {
                self.runtime.sleep(RETRY_PAUSE.min(left)).await;
                continue;
            };
            let attempt_timeout = if repeats { ATTEMPT_TIMEOUT.min(left) } else { left };
            match self.try_send(to, request, attempt_timeout).await {
                Attempt::Answered(Answer::Refused(RequestError::NotController { leader })) => {
                    hint = leader.filter(|leader| *leader != to);
                    if hint.is_some() {
                        continue;
                    }
                }
                Attempt::Answered(Answer::Refused(RequestError::Unknown)) if repeats => sent = true,
                Attempt::Answered(answer) => return Ok(answer),
                Attempt::NotSent => {}
                Attempt::Broken => sent = true,
                Attempt::TimedOut if repeats => {
                    sent = true;
                    continue;
                }
                Attempt::TimedOut => return Err(ControllerError::TimedOut),
            }
            self.runtime.sleep(RETRY_PAUSE.min(left)).await;
        }
    }

    /// Sends the request to this node once, whether or not it is the controller. `None` if it does not answer in time.
    pub async fn send_to(&self, node: NodeId, request: &Request, timeout: Duration) -> Option<Answer> {
        match self.try_send(node, request, timeout).await {
            Attempt::Answered(answer) => Some(answer),
            Attempt::NotSent | Attempt::Broken | Attempt::TimedOut => None,
        }
    }

    async fn try_send(&self, to: NodeId, request: &Request, timeout: Duration) -> Attempt {
        if to == self.own {
            let (reply, answer) = oneshot::channel();
            if self.locals.send(LocalRequest { request: request.clone(), reply }).await.is_err() {
                return Attempt::NotSent;
            }
            return match self.runtime.timeout(timeout, answer).await {
                Ok(Ok(answer)) => self.answered(answer),
                Ok(Err(_)) => Attempt::Broken,
                Err(_) => Attempt::TimedOut,
            };
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (reply, answer) = oneshot::channel();
        self.lock().insert(number, PendingRequest { node: to, reply });
        // Checked after the request was inserted: if the session ends later, [`Self::session_lost`] removes the
        // request.
        if !self.transport.is_up(to) {
            self.lock().remove(&number);
            return Attempt::NotSent;
        }
        let sent_at = self.runtime.monotonic();
        let body = [&[ASK_CONTROLLER], &request.to_bytes()[..]].concat().into();
        match request {
            Request::Forward { .. } => self.transport.send_bulk(to, Message::Ask { number, body }),
            _ => self.transport.send(to, Message::Ask { number, body }),
        }
        let answered = self.runtime.timeout(timeout, answer).await;
        self.lock().remove(&number);
        match answered {
            Ok(Ok(body)) => match Answer::from_bytes(body) {
                Ok(answer) => {
                    if let Answer::Heartbeat(HeartbeatAnswer { fenced, .. }) = &answer {
                        lock(&self.confirmation).answered(sent_at, *fenced, self.runtime.monotonic());
                    }
                    self.answered(answer)
                }
                Err(why) => {
                    tracing::warn!(node = to.0, %why, "the controller's answer is not understood");
                    Attempt::Broken
                }
            },
            Ok(Err(_)) => Attempt::Broken,
            Err(_) => Attempt::TimedOut,
        }
    }

    fn answered(&self, answer: Answer) -> Attempt {
        if let Answer::Heartbeat(HeartbeatAnswer { demotion_reasons, .. }) = &answer {
            *lock(&self.demotion_reasons) = demotion_reasons.clone();
            *lock(&self.answered_at) = Some(self.runtime.monotonic());
        }
        Attempt::Answered(answer)
    }
}
