//! `chronik topic delete`.

use super::{first_pattern, undo, without_repeats};
use crate::announce::DryRun;
use crate::{ClientArgs, mirror, output};
use chronik_admin::amounts::amount_of_topic;
use chronik_admin::failure::{self, Failure};
use chronik_admin::hints::explained;
use chronik_admin::mirror_locks;
use chronik_admin::plans::Remark;
use chronik_admin::topic::delete::{Plan, apply, outcome, plan, wait_until_gone};
use chronik_core::ids::TopicId;
use chronik_proto_kafka::api::delete_topics::DeleteTopicState;
use chronik_proto_kafka::{ErrorCode, Str};
use serde_json::json;

pub(super) fn run(
    names: &[String],
    if_exists: bool,
    now: bool,
    dry_run: DryRun,
    args: &ClientArgs,
) -> Result<(), Failure> {
    if let Some(name) = first_pattern(names) {
        return Err(Failure::usage(format!("{name} is no name of a topic. Name each topic: patterns delete nothing")));
    }
    let names: &[String] = &Vec::from_iter(without_repeats(names).into_iter().cloned());
    let mut client = args.connect_current()?;
    let verb = if now { "delete and erase" } else { "delete" };
    let (mut planned, mut refused) = (Vec::new(), Vec::new());
    for name in names {
        let amount = match amount_of_topic(&mut client, name) {
            Ok(amount) => format!(" with {amount}"),
            Err(why) if if_exists && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
            // The right to delete topics can be given on the cluster, without that to describe them.
            Err(why) if dry_run.is_on && why.code() != Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                return Err(why.into());
            }
            Err(_) => String::new(),
        };
        let what = format!("{verb} topic {name}{amount}");
        let Plan { refusal, remarks } = plan(&mut client, name, dry_run.is_on);
        match refusal {
            Ok(None) => dry_run.announce(&mut client, &what)?,
            Ok(Some(why)) => {
                refused.push(format!("deleting topic {name} would be refused: {why}"));
                continue;
            }
            Err(why) => {
                dry_run.announce(&mut client, &format!("try to {what}"))?;
                failure::note(&chronik_wire::printable(&format!(
                    "It is not known whether the cluster forbids this: {why}"
                )));
            }
        }
        remarks.iter().for_each(Remark::print);
        planned.push(json!({ "topic": name, "deleted": false }));
    }
    let mut mirrored = mirror_locks::among(&mut client, names);
    if dry_run.is_on {
        mirrored.retain(|topic| planned.iter().any(|it| it["topic"] == topic.name.as_str()));
        mirror::warn_of_remaining_locks(&mirrored);
        dry_run.print(args, planned.into())?;
        return Failure::all(refused);
    }
    let state = |name: &String| DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() };
    let results = apply(&mut client, names.iter().map(state).collect())?;
    let (mut shown, mut failed) = (Vec::new(), Vec::new());
    for result in &results {
        let name = result.name.as_ref().map(Str::to_string).unwrap_or_default();
        let missing = ErrorCode(result.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let done = outcome(result, &name);
        let deleted = done.is_ok();
        mirrored.retain(|topic| deleted || topic.name != name);
        match done {
            Err(_) if if_exists && missing => {}
            Err(why) => failed.push(explained(&why)),
            Ok(()) if now => {
                let erased = undo::erase_deleted(&mut client, &name, TopicId(result.topic_id.0));
                failed.extend(erased.as_ref().err().map(explained));
            }
            Ok(()) => {}
        }
        if !args.json && deleted {
            output::line(&format!("topic {name} deleted"))?;
        }
        shown.push(json!({ "topic": name, "deleted": deleted, "error": ErrorCode(result.error_code).name() }));
    }
    mirror::warn_of_remaining_locks(&mirrored);
    wait_until_gone(&mut client, &results);
    if args.json {
        output::json(shown)?;
    }
    Failure::all(failed)
}
