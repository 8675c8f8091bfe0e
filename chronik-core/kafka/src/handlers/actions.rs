//! The audit events of requests that change ACLs, users or quotas: one for each target, with its result.
//!
//! They follow the event of the authorization, which names only the cluster. A request that is refused as a whole has only one,
//! so that a client without the right cannot fill the log.

use crate::audited::request_event;
use crate::handler::Call;
use chronik_core::metadata::controller::ACLS_PER_REQUEST_MAX;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::CodeAndMessage;
use chronik_runtime::audit::{Action, ActionResult, Kind, Outcome};

/// The most events of one request. Each rule that a request can change has its own.
const EVENTS_MAX: usize = ACLS_PER_REQUEST_MAX;

/// The name of an action, and its target.
pub(super) type Asked = (&'static str, String);

/// Records a request that is refused as a whole.
pub(super) fn refused(call: &Call, mut asked: impl ExactSizeIterator<Item = Asked>, (code, message): &CodeAndMessage) {
    let outcome = Outcome::of(ErrorCode(*code) != ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    if call.broker.security.audit.wants(Kind::Other, outcome)
        && let Some((name, target)) = asked.next()
    {
        let action = Action { name, target: and_more(target, asked.len()), result: result(*code, message.as_ref()) };
        call.broker.security.audit.record_action(request_event(&call.context, None, outcome, None), action);
    }
}

/// The actions of an allowed request. They are recorded when this is dropped: a change also takes effect if its client disconnects.
pub(crate) struct Actions<'a> {
    call: &'a Call,
    /// Empty if the audit log does not store them.
    actions: Vec<Action>,
    /// The actions beyond [`EVENTS_MAX`].
    further: usize,
}

impl<'a> Actions<'a> {
    pub fn begin(call: &'a Call, asked: impl Iterator<Item = Asked>) -> Self {
        let result = ActionResult::Unknown("The request has ended before its result was known.".into());
        let mut begun = Self { call, actions: Vec::new(), further: 0 };
        begun.keep(asked.map(|(name, target)| Action { name, target, result: result.clone() }));
        begun
    }

    /// `results` are in the order of the actions.
    pub fn end(mut self, results: impl Iterator<Item = ActionResult>) {
        for (action, result) in self.actions.iter_mut().zip(results) {
            action.result = result;
        }
    }

    /// For a request whose targets are only known at its end.
    pub fn end_with(mut self, actions: impl Iterator<Item = Action>) {
        self.keep(actions);
    }

    fn keep(&mut self, mut actions: impl Iterator<Item = Action>) {
        if self.call.broker.security.audit.wants(Kind::Other, Outcome::Allowed) {
            self.actions = actions.by_ref().take(EVENTS_MAX).collect();
            self.further = actions.count();
        }
    }
}

impl Drop for Actions<'_> {
    fn drop(&mut self) {
        if let Some(last) = self.actions.last_mut() {
            last.target = and_more(std::mem::take(&mut last.target), self.further);
        }
        for action in self.actions.drain(..) {
            let event = request_event(&self.call.context, None, Outcome::Allowed, None);
            self.call.broker.security.audit.record_action(event, action);
        }
    }
}

fn and_more(target: String, further: usize) -> String {
    if further == 0 { target } else { format!("{target} (and {further} more)") }
}

/// The result that a response states.
pub(crate) fn result(code: i16, message: Option<&Str>) -> ActionResult {
    let why = || message.map_or_else(|| ErrorCode(code).to_string(), Str::to_string);
    match ErrorCode(code) {
        ErrorCode::NONE => ActionResult::Done,
        ErrorCode::REQUEST_TIMED_OUT | ErrorCode::KAFKA_STORAGE_ERROR => ActionResult::Unknown(why()),
        _ => ActionResult::Failed(why()),
    }
}
