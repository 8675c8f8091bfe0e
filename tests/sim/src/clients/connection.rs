//! Clients' connections to brokers. Only the sockets are simulated: frames go to the broker's dispatcher, and responses
//! keep their order, as in the broker.

use crate::net::LinkConditions;
use crate::node::{self, Node};
use crate::rt::{Process, SIMULATION};
use crate::simulation::Simulation;
use bytes::{Buf, Bytes};
use chronik_core::ids::NodeId;
use chronik_core::security::Principal;
use chronik_kafka::answer::Dispatch;
use chronik_kafka::broker::Broker;
use chronik_kafka::context::ConnectionContext;
use chronik_kafka::dispatch::Dispatcher;
use chronik_kafka::requests::{PendingLimits, Requests};
use chronik_proto_kafka::{Request, decode_response, encode_request, in_memory};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use futures::future::{Either, select};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The limits of a broker for one connection.
const LIMITS: PendingLimits = PendingLimits { requests_max: 100, bytes_max: 1 << 20 };
/// Simulated time has no shorter steps than microseconds, and clocks drift.
const PAUSE_MIN: Duration = Duration::from_micros(10);
pub const ELEMENTS_MAX: usize = 10_000;

/// Called with the response when it leaves the broker.
type OnAnswer = Box<dyn FnOnce(&Bytes)>;
/// Called before the broker dispatches the request, with [`Sent::is_abandoned`]. With `None`, the connection breaks instead.
type OnDispatch = Box<dyn FnOnce(&Broker, bool) -> Option<OnAnswer>>;

struct Sent {
    frame: Bytes,
    look: Option<OnDispatch>,
    /// The broker knows that the client has closed the connection before it reads this request.
    is_abandoned: bool,
}

/// The client's end of a connection.
#[derive(Default)]
struct ClientEnd {
    /// The requests without a response yet, in order.
    waiting: RefCell<VecDeque<oneshot::Sender<Bytes>>>,
    is_closed: Cell<bool>,
    loses_responses: Cell<bool>,
    /// When the last response arrives.
    arrives: Cell<Duration>,
}

impl ClientEnd {
    fn close(&self) {
        self.is_closed.set(true);
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        drop(waiting);
    }
}

/// Closes the connection when the broker's process ends.
struct BrokerEnd(Rc<ClientEnd>);

impl Drop for BrokerEnd {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct Connection {
    process: Process,
    frames: mpsc::UnboundedSender<Sent>,
    end: Rc<ClientEnd>,
    /// When the last request arrives.
    arrives: Cell<Duration>,
    /// The requests that the network holds back, while the connection stalls.
    stalled: RefCell<Option<Vec<Sent>>>,
}

impl Connection {
    fn carry(&self, simulation: &Simulation, sent: Sent) {
        if let Some(stalled) = self.stalled.borrow_mut().as_mut() {
            return stalled.push(sent);
        }
        let (frames, arrives) = (self.frames.clone(), simulation.arrival(&self.arrives));
        // Fails if the broker has closed the connection.
        simulation.sim.after(self.process, arrives, move || drop(frames.send(sent)));
    }
}

/// A connection whose requests do not arrive for now. The broker's end stays open, also if the client gives it up.
pub(crate) struct Stall {
    simulation: Rc<Simulation>,
    connection: Rc<Connection>,
}

impl Stall {
    /// The requests arrive, in their order. If the client has closed the connection, its FIN arrives with them or later.
    pub fn end(self, with_fin: bool) {
        let is_abandoned = with_fin && self.connection.end.is_closed.get();
        for sent in self.connection.stalled.take().unwrap_or_default() {
            self.connection.carry(&self.simulation, Sent { is_abandoned, ..sent });
        }
    }
}

/// A client with one connection to each broker.
pub struct Client {
    simulation: Rc<Simulation>,
    number: u64,
    identity: Arc<Identity>,
    software: &'static str,
    connections: RefCell<BTreeMap<NodeId, Rc<Connection>>>,
}

impl Client {
    pub fn new(simulation: Rc<Simulation>) -> Self {
        Self::of(simulation, Principal::anonymous())
    }

    /// A client that has proved to be this user.
    pub fn of(simulation: Rc<Simulation>, principal: Principal) -> Self {
        let number = simulation.next_client();
        let identity = Arc::new(Identity { principal, method: AuthenticationMethod::None });
        Self { simulation, number, identity, software: "simulated", connections: RefCell::default() }
    }

    /// The client of a command of chronik, which also gets batches without records.
    pub(crate) fn of_command(simulation: Rc<Simulation>) -> Self {
        Self { software: "chronik-cli", ..Self::new(simulation) }
    }

    /// Identifies the client in events.
    pub fn number(&self) -> u64 {
        self.number
    }

    fn connection(&self, to: NodeId) -> Option<Rc<Connection>> {
        let node = self.simulation.node(to)?;
        let is_usable = |known: &&Rc<Connection>| known.process == node.context.process && !known.end.is_closed.get();
        if let Some(known) = self.connections.borrow().get(&to).filter(is_usable) {
            return Some(known.clone());
        }
        let connection = Rc::new(self.connect(&node)?);
        self.connections.borrow_mut().insert(to, connection.clone());
        Some(connection)
    }

    fn connect(&self, node: &Node) -> Option<Connection> {
        let (broker, process, sim) = (node.broker()?, node.context.process, self.simulation.sim.clone());
        let (frames, inbox) = mpsc::unbounded_channel();
        let end = Rc::new(ClientEnd::default());
        let peer = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
        let number = self.simulation.next_connection();
        let connection = Arc::new(ConnectionContext::new(node::listener(node.context.node), peer, number));
        connection.set_software(self.software, chronik_core::RELEASE);
        let dispatcher = Dispatcher {
            broker: broker.clone(),
            connection,
            identity: self.identity.clone(),
            elements_max: ELEMENTS_MAX,
            session: None,
            forwards_to_controller: true,
        };
        let (simulation, answers) = (self.simulation.clone(), end.clone());
        let is_former = node.context.reporter.is_former.clone();
        let send = move |frames: Vec<Bytes>| {
            if answers.loses_responses.get() {
                return;
            }
            let arrives = simulation.arrival(&answers.arrives);
            let answers = answers.clone();
            simulation.sim.after(SIMULATION, arrives, move || {
                for frame in frames {
                    let waiting = answers.waiting.borrow_mut().pop_front();
                    // The client may have given up.
                    waiting.into_iter().for_each(|waiting| drop(waiting.send(frame.clone())));
                }
            });
        };
        let broker_end = BrokerEnd(end.clone());
        sim.spawn(process, async move {
            let _closes = broker_end;
            let context = dispatcher.connection.clone();
            serve(broker, dispatcher, inbox, &is_former, send).await;
            context.set_closed();
        });
        Some(Connection { process, frames, end, arrives: Cell::default(), stalled: RefCell::default() })
    }

    /// Holds back the further requests of the present connection. `None` if it stalls already, or the broker does not run.
    pub(crate) fn stall(&self, to: NodeId) -> Option<Stall> {
        let connection = self.connection(to).filter(|connection| connection.stalled.borrow().is_none())?;
        connection.stalled.replace(Some(Vec::new()));
        Some(Stall { simulation: self.simulation.clone(), connection })
    }

    /// Drops the further responses of the present connection.
    pub(crate) fn lose_responses(&self, to: NodeId) {
        if let Some(connection) = self.connection(to) {
            connection.end.loses_responses.set(true);
        }
    }

    /// Sends a request and returns its response; `None` if the connection breaks or there is no response in time.
    pub async fn call<R: Request>(
        &self,
        to: NodeId,
        version: i16,
        request: &R,
        patience: Duration,
    ) -> Option<R::Response>
    where
        R::Response: 'static,
    {
        self.send(to, version, request, patience, None)?.await
    }

    /// Like [`Client::call`]. `look` is called when the broker dispatches the request, and its result when the response
    /// leaves the broker.
    pub async fn call_and_look<R: Request>(
        &self,
        to: NodeId,
        version: i16,
        request: &R,
        patience: Duration,
        look: impl FnOnce(&Broker) -> Box<dyn FnOnce(R::Response)> + 'static,
    ) -> Option<R::Response>
    where
        R::Response: 'static,
    {
        self.begin(to, version, request, patience, move |broker, _| Some(look(broker)))?.await
    }

    /// Like [`Client::call_and_look`], but sends the request before it returns. `None` if it was not sent. `look` also learns whether
    /// the broker knows that the connection is closed. If it returns `None`, the connection breaks before the broker gets the request.
    pub(crate) fn begin<R: Request, L>(
        &self,
        to: NodeId,
        version: i16,
        request: &R,
        patience: Duration,
        look: L,
    ) -> Option<impl Future<Output = Option<R::Response>> + use<R, L>>
    where
        R::Response: 'static,
        L: FnOnce(&Broker, bool) -> Option<Box<dyn FnOnce(R::Response)>> + 'static,
    {
        let look: OnDispatch = Box::new(move |broker, is_abandoned| {
            let answered = look(broker, is_abandoned)?;
            Some(Box::new(move |frame: &Bytes| {
                if let Ok((_, response)) = decode_response::<R>(frame.clone(), version) {
                    answered(response);
                }
            }))
        });
        self.send(to, version, request, patience, Some(look))
    }

    fn send<R: Request>(
        &self,
        to: NodeId,
        version: i16,
        request: &R,
        patience: Duration,
        look: Option<OnDispatch>,
    ) -> Option<impl Future<Output = Option<R::Response>> + use<R>> {
        let connection = self.connection(to)?;
        if self.simulation.loses() {
            // What was sent before may still have an effect.
            connection.end.close();
            return None;
        }
        let frame: Bytes = encode_request(request, version, 0, Some("simulated")).concat().split_off(4).into();
        let (answer, answered) = oneshot::channel();
        connection.end.waiting.borrow_mut().push_back(answer);
        connection.carry(&self.simulation, Sent { frame, look, is_abandoned: false });
        let time_limit = self.simulation.sim.sleep(SIMULATION, patience);
        Some(async move {
            match select(answered, time_limit).await {
                Either::Left((answer, _)) => decode_response::<R>(answer.ok()?, version).ok().map(|(_, it)| it),
                Either::Right(_) => {
                    connection.end.close();
                    None
                }
            }
        })
    }
}

impl Simulation {
    /// The delay of the next message of a connection. Messages keep their order.
    fn arrival(&self, last: &Cell<Duration>) -> Duration {
        let most = self.client_links().delay_most;
        let span = self.sim.roll(|rng| rng.span(Duration::from_micros(100), most));
        let now = self.sim.elapsed();
        last.set((now + span).max(last.get() + Duration::from_micros(1)));
        last.get() - now
    }

    fn loses(&self) -> bool {
        self.sim.roll(|rng| rng.per_mille(self.client_links().lost))
    }

    /// The state of the connections to clients. It is good when all faults have ended.
    fn client_links(&self) -> LinkConditions {
        if self.is_ending() { LinkConditions::fair() } else { self.scenario.link_conditions }
    }
}

/// The broker's end of a connection.
async fn serve(
    broker: Arc<Broker>,
    mut dispatcher: Dispatcher,
    mut inbox: mpsc::UnboundedReceiver<Sent>,
    is_former: &AtomicBool,
    send: impl Fn(Vec<Bytes>),
) {
    let mut requests = Requests::default();
    let mut looks: VecDeque<Option<OnAnswer>> = VecDeque::new();
    let mut next = None;
    loop {
        while requests.may_dispatch(LIMITS)
            && dispatcher.pause().is_zero()
            && let Some(Sent { frame, look, is_abandoned }) = next.take().or_else(|| inbox.try_recv().ok())
        {
            if is_abandoned {
                dispatcher.connection.set_closed();
            }
            match look.map(|look| look(&broker, is_abandoned)) {
                Some(None) => return,
                look => looks.push_back(look.flatten()),
            }
            if requests.dispatch(&mut dispatcher, frame, None).is_err() {
                return;
            }
        }
        let answers = requests.take_answers();
        // Clients reach the process that has replaced this one, whose events are not reported any more.
        if is_former.load(Ordering::Relaxed) {
            return;
        }
        if answers.is_any {
            let Some(bytes) = in_memory(answers.parts.into_iter().collect()) else { return };
            let mut bytes: Bytes = bytes.concat().into();
            let mut frames = Vec::new();
            while bytes.has_remaining() {
                let length = bytes.get_u32() as usize;
                let frame = bytes.split_to(length);
                if let Some(look) = looks.pop_front().flatten() {
                    look(&frame);
                }
                frames.push(frame);
            }
            send(frames);
            continue;
        }
        let pause = dispatcher.pause();
        tokio::select! {
            biased;
            answered = requests.answered() => if answered.is_err() {
                return;
            },
            () = broker.runtime.sleep(pause.max(PAUSE_MIN)), if !pause.is_zero() => {}
            sent = inbox.recv(), if pause.is_zero() && requests.may_dispatch(LIMITS) => match sent {
                Some(sent) => next = Some(sent),
                None => return,
            },
        }
    }
}
