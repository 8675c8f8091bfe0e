//! What the page can change: on the console, and on a broker for development.
//!
//! A change runs the plan and the apply of its command on a Kafka client, so all checks and limits for clients apply. On the
//! console that client is the person. A request names values only, never a command line, a file or an address.
//!
//! - [`work`]: the threads and the client. [`error`]: why a change fails. [`login`]: how the shown commands log in.
//! - [`submissions`]: refuses a change that arrives twice.
//! - [`topics`], [`configs`], [`groups`], [`records`], [`schemas`], [`acls`], [`users`], [`quotas`]: the kinds of changes.
//!
//! **Invariant:** a change is sent at most once, and has one event in the audit log, also if its browser has gone.

mod acls;
mod configs;
mod error;
mod groups;
pub(super) mod login;
mod quotas;
mod records;
mod schemas;
mod submissions;
mod topics;
mod users;
mod work;

pub(super) use error::Error;
pub(super) use submissions::Submissions;
pub(super) use work::{Threads, Use, Work};

use super::guard::Visitor;
use super::{Asker, Page, Person};
use crate::http::router::Takes;
use crate::http::{self, Answer, Response, refuse};
use chronik_config::Config;
use chronik_kafka::audited::request_event;
use chronik_kafka::broker::Broker;
use chronik_kafka::broker::BrokerSecurity;
use chronik_kafka::context::RequestContext;
use chronik_node::cluster::StartOptions;
use chronik_runtime::audit::{Action, ActionResult, Kind, Outcome};
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The route, as the audit log names it.
const ROUTE: &str = "POST /page/change";

/// All changes, by their names in requests and in the audit log.
const KINDS: &[ChangeKind] = &[
    kind::<topics::CreateTopic>("create_topic"),
    kind::<topics::AddPartitions>("add_partitions"),
    kind::<topics::DeleteTopic>("delete_topic"),
    kind::<topics::RestoreTopic>("restore_topic"),
    kind::<configs::ConfigureTopic>("configure_topic"),
    kind::<groups::ResetGroup>("reset_group"),
    kind::<records::WriteRecord>("write_record"),
    kind::<records::SendRecord>("send_record"),
    kind::<records::ReturnLetter>("return_letter"),
    kind::<schemas::RegisterSchema>("register_schema"),
    kind::<acls::AddAcls>("add_acls"),
    kind::<acls::RemoveAcls>("remove_acls"),
    kind::<users::CreateUser>("create_user"),
    kind::<users::SetPassword>("set_password"),
    kind::<users::DeleteUser>("delete_user"),
    kind::<users::DemoteUser>("demote_user"),
    kind::<users::EndSessions>("end_sessions"),
    kind::<quotas::SetQuotas>("set_quotas"),
    kind::<quotas::RemoveQuotas>("remove_quotas"),
];

/// Whether the page may change anything.
pub(super) fn are_allowed(config: &Config, options: &StartOptions) -> bool {
    (options.development || options.faults.is_some()) && is_open(config)
}

/// Whether every process of this machine, and no other, can change everything as a Kafka client.
pub fn is_open(config: &Config) -> bool {
    config.admin.listen.is_loopback()
        && config.listeners().iter().all(|it| it.listen.is_loopback() && it.is_plain())
        && !config.authorization.enabled
}

/// A change with the values of its request.
trait Change: Send {
    /// The type and the name of what it changes, for the audit log.
    fn resource(&self) -> (&'static str, String);

    /// The same with details. It contains no records and no passwords.
    fn target(&self) -> String {
        self.resource().1
    }

    /// The error for the audit log, where its text could quote a record or a password.
    fn audited_error(&self, error: &Error) -> String {
        error.to_string()
    }

    /// Whether only the console offers it.
    fn needs_person(&self) -> bool {
        false
    }

    /// What it would do. The dialog shows the texts in the field `warnings`.
    fn preview(&self, _: &mut Work) -> Result<Value, Error> {
        Err(Error::Invalid("This change has no preview.".into()))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error>;
}

struct ChangeKind {
    name: &'static str,
    parse: fn(Value) -> serde_json::Result<Box<dyn Change>>,
}

const fn kind<C: Change + DeserializeOwned + 'static>(name: &'static str) -> ChangeKind {
    ChangeKind { name, parse: |values| Ok(Box::new(serde_json::from_value::<C>(values)?)) }
}

/// The answer to a change that has succeeded.
#[derive(Serialize)]
struct Done {
    /// A sentence for the user.
    done: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Value::is_null")]
    data: Value,
}

impl Done {
    fn new(sentence: impl Into<String>) -> Self {
        Self { done: sentence.into(), warnings: Vec::new(), data: Value::Null }
    }

    fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        self.warnings.extend(warnings);
        self
    }

    fn with_data(self, data: Value) -> Self {
        Self { data, ..self }
    }
}

/// What the requests of all changes have.
#[derive(Deserialize)]
struct Envelope {
    change: String,
    #[serde(default)]
    preview: bool,
    typed_name: Option<String>,
    submission: Option<submissions::SubmissionId>,
    #[serde(flatten)]
    values: Map<String, Value>,
}

impl Page {
    /// Checks the client, and carries out its change.
    pub async fn change(&self, request: Request<Incoming>, visitor: &Visitor) -> Response {
        let (head, body) = request.into_parts();
        let changed = async {
            self.guard.check_changes(&head.headers, visitor)?;
            self.apply(Asker::Admin(visitor), &Takes::JSON.read(&head.headers, body).await?).await
        };
        changed.await.unwrap_or_else(http::Error::into_json)
    }

    /// Carries out the change of a person. The console has checked the origin and the login.
    pub(crate) async fn change_as(&self, person: &Person, body: &[u8]) -> Answer {
        self.apply(Asker::Person(person), body).await
    }

    /// Carries out a change or its preview. A visitor of the admin endpoint has passed `Guard::check_changes`.
    pub async fn apply(&self, asker: Asker<'_>, body: &[u8]) -> Answer {
        let may_change = match asker {
            Asker::Admin(_) => self.allows_changes,
            Asker::Person(person) => person.may_change,
        };
        if !may_change {
            let why = "This console changes nothing, because console.changes is false. Use the command instead.";
            return refuse(StatusCode::FORBIDDEN, why);
        }
        let invalid = |why| Error::Invalid(format!("This is no change: {why}"));
        let request: Envelope = serde_json::from_slice(body).map_err(invalid)?;
        let kind = find_kind(&request.change)?;
        let change = (kind.parse)(request.values.into()).map_err(invalid)?;
        if change.needs_person() && matches!(asker, Asker::Admin(_)) {
            let why =
                "ACLs, users and quotas are changed only on the console (console.listen), or with their commands.";
            return refuse(StatusCode::FORBIDDEN, why);
        }
        let Some(broker) = self.sampler.observed.broker() else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "The broker is not ready yet. Try again in a moment.");
        };
        if request.preview {
            let plan = self.work(broker, asker, Use::Short, move |work| change.preview(work)).await?;
            return http::json(StatusCode::OK, plan);
        }
        if let Some(id) = request.submission {
            self.submissions.check_first(id)?;
        }
        let context = self.context_of(asker, ROUTE);
        let job = move |work: &mut Work| {
            let result = work.change(request.typed_name, |work| change.apply(work));
            let failure = result.as_ref().err().map(|error| (error, change.audited_error(error)));
            record(&work.broker.security, &context, kind.name, change.resource(), change.target(), failure);
            result
        };
        let done = self.work(broker, asker, Use::Change, job).await;
        // The next update of the page shall show the change. One that has failed may have had an effect, too.
        self.forget_samples();
        http::json(StatusCode::OK, serde_json::json!(done?))
    }

    /// Records a search or a download in the audit log.
    #[expect(clippy::too_many_arguments, reason = "they are the fields of the event")]
    pub(super) fn audit(
        &self,
        broker: &Broker,
        asker: Asker<'_>,
        route: &'static str,
        action: &'static str,
        resource: (&'static str, String),
        target: String,
        result: Result<(), &Error>,
    ) {
        let failure = result.err().map(|error| (error, error.to_string()));
        record(&broker.security, &self.context_of(asker, route), action, resource, target, failure);
    }

    fn context_of(&self, asker: Asker<'_>, route: &'static str) -> RequestContext {
        match asker {
            // The route is no Kafka API.
            Asker::Admin(visitor) => self.context(visitor, route, -1),
            Asker::Person(person) => person.context(route),
        }
    }
}

fn find_kind(name: &str) -> Result<&'static ChangeKind, Error> {
    KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
        let all: Vec<String> = KINDS.iter().map(|kind| format!("`{}`", kind.name)).collect();
        Error::Invalid(format!("There is no such change. The changes are {}.", all.join(", ")))
    })
}

/// A `failure` has the text that the log may contain.
fn record(
    security: &BrokerSecurity,
    context: &RequestContext,
    name: &'static str,
    resource: (&'static str, String),
    target: String,
    failure: Option<(&Error, String)>,
) {
    let outcome = Outcome::of(!matches!(failure, Some((Error::Denied(_), _))));
    if !security.audit.wants(Kind::Other, outcome) {
        return;
    }
    let result = match failure {
        None => ActionResult::Done,
        Some((Error::Unknown(_), why)) => ActionResult::Unknown(why),
        Some((_, why)) => ActionResult::Failed(why),
    };
    let event = request_event(context, Some(resource), outcome, None);
    security.audit.record_action(event, Action { name, target, result });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_broker_on_loopback_allows_changes() {
        let options = StartOptions { development: true, ..StartOptions::default() };
        assert!(are_allowed(&Config::default(), &options));
        let others: [fn(&mut Config); 4] = [
            |config| config.admin.listen.host = "0.0.0.0".into(),
            |config| config.kafka.listen.host = "0.0.0.0".into(),
            |config| config.kafka.tls.cert = Some("node.pem".into()),
            |config| config.authorization.enabled = true,
        ];
        for (number, change) in others.into_iter().enumerate() {
            let mut config = Config::default();
            change(&mut config);
            assert!(!are_allowed(&config, &options), "change {number}");
        }
    }
}
