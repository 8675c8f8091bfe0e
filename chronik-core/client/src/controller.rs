//! Finds the controller.
//!
//! A node that is cut off from the controller still answers clients, with outdated metadata, and names itself as the controller.
//! So the client asks the named node whether it is the controller, and otherwise asks the other nodes.

use crate::connection::{Connection, versions_request};
use crate::security::Security;
use crate::{Client, ClientError, TlsFault, To};
use chronik_core::metadata::features::OPERATIONS;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::{IsController, Operation};
use std::io;
use std::time::Duration;

/// How long a controller may be silent before the client asks whether it has a successor. An election takes about as long.
const CONTROLLER_SILENCE_MIN: Duration = Duration::from_secs(1);
const DOING: &str = "finding the controller";

/// What a node says about itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Controller,
    NoController,
    /// It is Kafka, or a release before 0.5.0.
    CannotSay,
}

impl Client {
    /// The controller, or any broker if it is unknown, since brokers forward these requests.
    pub fn controller(&mut self) -> Result<To, ClientError> {
        let named = self.named_controller()?;
        if self.nodes.len() <= 1 {
            return Ok(named);
        }
        // The caller's own request reports why a node fails.
        Ok(self.confirm(named).unwrap_or(named))
    }

    /// Like [`Client::controller`], for requests that are not forwarded and whose answers must be up to date. Fails with a
    /// transient error while there is no controller.
    pub fn confirmed_controller(&mut self) -> Result<To, ClientError> {
        let named = self.named_controller()?;
        self.confirm(named)
    }

    /// Repeats `attempt` with the [`Client::confirmed_controller`], as [`Client::retry_anywhere`] does.
    pub fn retry_at_confirmed_controller<T>(
        &mut self,
        attempt: impl Fn(&mut Self, To) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_anywhere(|client| {
            let to = client.confirmed_controller()?;
            attempt(client, to)
        })
    }

    /// Sends later requests for any node to the controller, whose metadata is the latest. Waits for one within the time-out,
    /// and then fails with `NOT_CONTROLLER`. It also succeeds if only this client cannot reach the controller that its node names.
    pub fn move_to_controller(&mut self) -> Result<(), ClientError> {
        let mut time = CONTROLLER_SILENCE_MIN / 2;
        self.retry(|client| {
            // A node that seemed silent may only be slow.
            time = (time * 2).min(CONTROLLER_SILENCE_MIN.max(client.timeout / 4));
            if let Some(address) = client.check_own_node(time)? {
                client.bootstrapped_at = address;
            }
            Ok(())
        })
    }

    /// Like [`Client::move_to_controller`], in one attempt. It also asks the controller, but stays at a node that follows it: a
    /// client that runs for long should not depend on one more node.
    pub fn leave_cut_off_node(&mut self) -> Result<(), ClientError> {
        self.check_own_node(CONTROLLER_SILENCE_MIN).map(drop)
    }

    /// Leaves the node that gets the requests for any node, unless it names the controller. Then returns the address of that one,
    /// if it is another node.
    fn check_own_node(&mut self, time: Duration) -> Result<Option<String>, ClientError> {
        let named = self.metadata(Some(&[]), false)?.controller_id;
        if self.is_of_one_broker || self.claim_of(To::Any, self.timeout)? != Claim::NoController {
            return Ok(None);
        }
        let address = self.nodes.get(&named).cloned();
        let claim = address.as_ref().map_or(Some(Claim::NoController), |it| self.claim_if_heard(named, it, time));
        match claim {
            Some(Claim::Controller | Claim::CannotSay) => Ok(address),
            Some(Claim::NoController) => self.find_other_controller(To::Node(named), time).map(|_| None),
            None => {
                let _only_this_client_may_lack_it = self.find_other_controller(To::Node(named), time);
                Ok(None)
            }
        }
    }

    /// Returns the named node, unless it denies that it is the controller.
    fn confirm(&mut self, named: To) -> Result<To, ClientError> {
        if self.is_of_one_broker {
            return Ok(named);
        }
        // Several silent nodes must not use up the time-out.
        let time = CONTROLLER_SILENCE_MIN.max(self.timeout / 4);
        if self.claim_of(named, time)? != Claim::NoController {
            return Ok(named);
        }
        self.find_other_controller(named, time)
    }

    /// Asks all nodes but the named one.
    fn find_other_controller(&mut self, named: To, time: Duration) -> Result<To, ClientError> {
        for (node, address) in self.nodes.clone() {
            if To::Node(node) != named && self.claim_if_heard(node, &address, time) == Some(Claim::Controller) {
                // The node that was asked first may be outdated, so later requests for any node go to this one.
                self.bootstrapped_at = address;
                return Ok(To::Node(node));
            }
        }
        let message = "no node is the controller, so their answers may be outdated. `chronik cluster status` shows why";
        Err(ClientError::refused(DOING, ErrorCode::NOT_CONTROLLER, message))
    }

    /// `None` if the node is silent or fails.
    fn claim_if_heard(&mut self, node: i32, address: &str, time: Duration) -> Option<Claim> {
        if !self.connections.contains_key(address) && self.is_silent(address, time) {
            return None;
        }
        self.claim_of(To::Node(node), time).ok()
    }

    fn claim_of(&mut self, to: To, time: Duration) -> Result<Claim, ClientError> {
        // A broker without the API would close the connection.
        let versions = self.ask_within(to, &versions_request(), time)?;
        if !versions.supported_features.iter().any(|feature| *feature.name == *OPERATIONS) {
            return Ok(Claim::CannotSay);
        }
        match IsController::decode(&self.ask_within(to, &IsController {}.encode(), time)?, DOING) {
            Ok(true) => Ok(Claim::Controller),
            Ok(false) => Ok(Claim::NoController),
            Err(why) if why.is_transient() => Err(why),
            Err(_) => Ok(Claim::CannotSay),
        }
    }

    /// The controller according to one node's metadata.
    ///
    /// A controller that was just paused is still named, and a request to it would use up the time-out. So the client first
    /// gives it a short time to answer. That time doubles, because the controller may only be slow.
    fn named_controller(&mut self) -> Result<To, ClientError> {
        let mut silence = CONTROLLER_SILENCE_MIN;
        loop {
            let node = self.metadata(Some(&[]), false)?.controller_id;
            let Some(address) = self.nodes.get(&node) else { return Ok(To::Any) };
            let may_be_replaced = self.nodes.len() > 1 && !self.is_of_one_broker && silence <= self.timeout / 2;
            if !may_be_replaced || self.connections.contains_key(address) || !self.is_silent(address, silence) {
                return Ok(To::Node(node));
            }
            silence *= 2;
        }
    }

    /// Whether a broker neither answers nor refuses a connection within this time. It needs no login.
    fn is_silent(&self, address: &str, time: Duration) -> bool {
        let security = Security { login: None, ..self.security.clone() };
        match Connection::open(address, || self.connector.connect(address, time), time, &security) {
            Err(ClientError::TimedOut { .. } | ClientError::Tls { why: TlsFault::TimedOut, .. }) => true,
            Err(ClientError::Unreachable { why, .. }) => why.kind() == io::ErrorKind::TimedOut,
            _ => false,
        }
    }
}
