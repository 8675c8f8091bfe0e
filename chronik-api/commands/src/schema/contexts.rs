//! Finds the context of a topic's subjects. The same id means another schema in each context.

use super::registry::Registry;
use crate::ClientArgs;
use chronik_admin::configs::Owner;
use chronik_admin::failure::{self, Failure};
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::topic_config::{SCHEMA_CONTEXT, schema_context};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::schemas::{Deleted, Request, subject};
use std::collections::BTreeSet;

/// The context of each topic, without its dot. `remedy` says how the user names a context.
pub(crate) fn of_topics(
    registry: &mut Registry,
    args: &ClientArgs,
    topics: &[String],
    remedy: &str,
) -> Result<Vec<String>, Failure> {
    let of_all =
        |client: &mut Client| topics.iter().map(|topic| configured(client, topic)).collect::<Result<Vec<_>, _>>();
    let all = match registry {
        Registry::Cluster(client) => of_all(client)?,
        // The context in the URL applies to the subjects that name none.
        Registry::Http(http) if http.url().contains("/contexts/") => return Ok(vec![String::new(); topics.len()]),
        Registry::Http(_) => of_all(&mut args.connect()?)?,
    };
    let each = all.into_iter().zip(topics);
    Ok(each.map(|(context, topic)| context.unwrap_or_else(|| by_subjects(registry, topic, remedy))).collect())
}

/// `None` if the user may not read the topic's configuration. A topic that does not exist has the default context.
fn configured(client: &mut Client, topic: &str) -> Result<Option<String>, ClientError> {
    client.retry_anywhere(|client| match Owner::Topic(topic).describe(client, To::Any, &[SCHEMA_CONTEXT]) {
        Ok(configs) => {
            let value = configs.iter().find(|it| it.name == SCHEMA_CONTEXT).and_then(|it| it.value.as_deref());
            Ok(Some(schema_context(value.unwrap_or_default()).to_owned()))
        }
        Err(why) => match why.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_TOPIC_EXCEPTION) => Ok(Some(String::new())),
            Some(_) if !why.is_transient() => Ok(None),
            _ => Err(why),
        },
    })
}

/// The only context with subjects that are named after the topic, or else the default one.
fn by_subjects(registry: &mut Registry, topic: &str, remedy: &str) -> String {
    let prefix = format!("{}{topic}-", subject::ALL_CONTEXTS);
    let list = |page| Request::Subjects { prefix: prefix.clone(), deleted: Deleted::With, page };
    // A failure of the registry is reported when a schema is needed.
    let names = registry.names(&list).unwrap_or_default();
    let contexts: BTreeSet<&str> =
        names.iter().filter(|it| subject::topic(it) == topic).map(|it| subject::split(it).0).collect();
    if contexts.len() <= 1 {
        if let Some(context) = contexts.first().filter(|it| !it.is_empty()) {
            failure::note(&format!("The context .{context} is used, since only it has subjects of topic {topic}."));
        }
        return contexts.into_iter().collect();
    }
    failure::note(&format!(
        "chronik: warning: topic {topic} has subjects in {} contexts, and reading its own context needs the right \
         DescribeConfigs. The default context is used. {remedy}",
        contexts.len()
    ));
    String::new()
}
