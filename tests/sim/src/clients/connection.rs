//! Clients' connections to brokers. Only the sockets are simulated: frames go to the broker's dispatcher, and responses
//! keep their order, as in the broker.

use crate::net::LinkConditions;
use crate::node::{self, Node};
use crate::rt::{Process, SIMULATION};
use crate::simulation::Simulation;
use bytes::{Buf, Bytes};
use chronik_core::ids::NodeId;
use chronik_core::security::Principal;
use chronik_host::identity::{AuthenticationMethod, Identity};
use chronik_host::kafka::answer::Dispatch;
use chronik_host::kafka::broker::Broker;
use chronik_host::kafka::context::ConnectionContext;
use chronik_host::kafka::dispatch::Dispatcher;
use chronik_host::kafka::requests::{PendingLimits, Requests};
use chronik_proto_kafka::{Request, decode_response, encode_request, in_memory};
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
/// Called when the broker dispatches the request.
type OnDispatch = Box<dyn FnOnce(&Broker) -> OnAnswer>;

struct Sent {
    frame: Bytes,
    look: Option<OnDispatch>,
}

/// The client's end of a connection.
#[derive(Default)]
struct ClientEnd {
    /// The requests without a response yet, in order.
    waiting: RefCell<VecDeque<oneshot::Sender<Bytes>>>,
    is_closed: Cell<bool>,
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
        let connection = Arc::new(ConnectionContext::new(node::listener(node.context.node), peer, self.number));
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
            serve(broker, dispatcher, inbox, &is_former, send).await;
        });
        Some(Connection { process, frames, end, arrives: Cell::default() })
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
        self.send(to, version, request, patience, None).await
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
        let look: OnDispatch = Box::new(move |broker| {
            let answered = look(broker);
            Box::new(move |frame: &Bytes| {
                if let Ok((_, response)) = decode_response::<R>(frame.clone(), version) {
                    answered(response);
                }
            })
        });
        self.send(to, version, request, patience, Some(look)).await
    }

    async fn send<R: Request>(
        &self,
        to: NodeId,
        version: i16,
        request: &R,
        patience: Duration,
        look: Option<OnDispatch>,
    ) -> Option<R::Response> {
        let connection = self.connection(to)?;
        if self.simulation.loses() {
            // What was sent before may still have an effect.
            connection.end.close();
            return None;
        }
        let frame: Bytes = encode_request(request, version, 0, Some("simulated")).concat().split_off(4).into();
        let (answer, answered) = oneshot::channel();
        connection.end.waiting.borrow_mut().push_back(answer);
        let (frames, arrives) = (connection.frames.clone(), self.simulation.arrival(&connection.arrives));
        // Fails if the broker has closed the connection.
        let sim = &self.simulation.sim;
        sim.after(connection.process, arrives, move || drop(frames.send(Sent { frame, look })));
        match sim.within(SIMULATION, patience, answered).await {
            Some(answer) => decode_response::<R>(answer.ok()?, version).ok().map(|(_, response)| response),
            None => {
                connection.end.close();
                None
            }
        }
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
            && let Some(Sent { frame, look }) = next.take().or_else(|| inbox.try_recv().ok())
        {
            looks.push_back(look.map(|look| look(&broker)));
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
