//! Creates the users that the variables of Kafka's images name.

use crate::config::kafka_variables::Additions;
use chronik_cluster::sasl::{derived, scram};
use chronik_core::metadata::controller::{self, ScramAlteration};
use chronik_core::security::{ITERATIONS_MIN, ScramMechanism};
use chronik_kafka::broker::Broker;
use std::convert::Infallible;

/// Sets the passwords of these users for all mechanisms. Other users stay as they are.
pub async fn create(broker: &Broker, additions: &Additions) -> Result<(), String> {
    if additions.users.is_empty() {
        return Ok(());
    }
    if broker.cluster.is_some() {
        return Err("this node belongs to a cluster. Remove them, and use `chronik user create`".into());
    }
    let mut alterations = Vec::new();
    for (user, password) in &additions.users {
        for mechanism in ScramMechanism::ALL {
            let mut random = [0; 64];
            getrandom::fill(&mut random).map_err(|why| format!("there are no random numbers: {why}"))?;
            let salt = derived::kafka_salt(&random).into_bytes();
            let salted = scram::salt_password(mechanism, password.0.as_bytes(), &salt, ITERATIONS_MIN);
            let credential = Some(scram::credential(mechanism, &salted, &salt, ITERATIONS_MIN));
            alterations.push(ScramAlteration {
                user: user.clone(),
                mechanism: Some(mechanism),
                credential,
                keep_old: None,
            });
        }
    }
    let (now, secret) = (broker.runtime.wall(), broker.runtime.cluster_secret());
    let decide = move |image: &_| controller::alter_scram_credentials(image, now, secret, alterations);
    let results = broker.metadata.propose_infallible::<_, Infallible>(decide).await.map_err(|why| why.to_string())?;
    results.into_iter().try_for_each(|(user, result)| result.map_err(|why| format!("{user}: {why}")))
}
