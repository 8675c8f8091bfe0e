//! `chronik topic create`.

use crate::{ClientArgs, output};
use chronik_admin::failure::Failure;
use chronik_admin::hints::explained;
use chronik_admin::topic::create::{NewTopic, apply, wait_for_leaders};
use chronik_client::{Client, ClientError};
use chronik_core::names::check_topic_name;
use serde_json::{Value, json};

/// The JSON is an object for one name, and a list for several.
pub(super) fn run(names: &[String], new: &NewTopic, args: &ClientArgs) -> Result<(), Failure> {
    new.check().map_err(Failure::usage)?;
    if let [name] = names {
        let (json, line) = create(&mut args.connect()?, name, new)?;
        return args.say(json, &line);
    }
    // A configuration without --config must not leave a topic that lacks it.
    for name in names {
        check_topic_name(name).map_err(|why| {
            let hint = if name.contains('=') { "\n  Write --config before each configuration." } else { "" };
            Failure::usage(format!("no topic was created, because of the name {name}: {why}{hint}"))
        })?;
    }
    let mut client = args.connect()?;
    let mut results = Vec::new();
    let mut failed = Vec::new();
    let mut left = super::without_repeats(names).into_iter();
    for name in left.by_ref() {
        match create(&mut client, name, new) {
            Ok((json, _)) if args.json => results.push(json),
            // A closed output must not keep the other topics from being created.
            Ok((_, line)) => _ = output::line(&line),
            Err(why) => {
                results.push(json!({ "topic": name, "created": false, "error": explained(&why) }));
                failed.push(explained(&why));
                // Each further topic would wait for the time-out, too.
                if why.is_transient() {
                    break;
                }
            }
        }
    }
    for name in left {
        results.push(json!({ "topic": name, "created": false, "error": "not attempted" }));
        failed.push(format!("topic {name} was not attempted"));
    }
    let printed = if args.json { output::json(results) } else { Ok(()) };
    Failure::all(failed).and(printed)
}

/// Returns the result as JSON and as a line.
fn create(client: &mut Client, name: &str, new: &NewTopic) -> Result<(Value, String), ClientError> {
    let existed = apply(client, name, new)?;
    let described = wait_for_leaders(client, name)?;
    let id = described.as_ref().map(|topic| topic.id.to_string());
    let partitions = described.map(|topic| topic.leaders.len());
    let what = if existed { "exists already" } else { "created" };
    let details = partitions.map_or("; this user may not describe it".into(), |count| format!(", partitions: {count}"));
    let json = json!({ "topic": name, "id": id, "partitions": partitions, "created": !existed });
    Ok((json, format!("topic {name} {what}{details}")))
}
