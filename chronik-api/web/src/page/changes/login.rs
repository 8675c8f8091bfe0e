//! How the commands that the console shows reach the cluster as the same person.

use crate::page::Person;
use chronik_config::{ClientAuth, SaslMechanism};
use chronik_kafka::broker::Broker;
use chronik_runtime::identity::AuthenticationMethod;
use serde_json::{Value, json};

/// The needs of the Kafka listener whose logins the console takes.
pub(in crate::page) fn for_commands(broker: &Broker, person: &Person) -> Value {
    let listener =
        broker.config.listeners().into_iter().find(|it| it.name == person.kafka_listener).unwrap_or_default();
    let method = person.identity.method;
    let has_password = matches!(method, AuthenticationMethod::Plain | AuthenticationMethod::Scram);
    json!({
        "tls": listener.tls.cert.is_some(),
        "certificate": method == AuthenticationMethod::Certificate || listener.tls.client_auth == ClientAuth::Required,
        "user": has_password.then_some(&*person.identity.principal.name),
        "token": !has_password && listener.sasl.mechanisms.0.contains(&SaslMechanism::OAuthBearer),
        "needs_login": listener.sasl.is_on(),
    })
}
