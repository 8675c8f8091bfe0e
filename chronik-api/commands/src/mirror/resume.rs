//! `chronik mirror resume`: lets stopped topics follow again.

use super::choice;
use crate::ClientArgs;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_core::mirror::copying::Reason;
use chronik_core::partition::mirrored::State;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct ResumeArgs {
    /// Names of mirrored topics, or patterns like 'orders*'. Those that have not stopped are left as they are
    #[arg(value_name = "TOPIC", required = true, value_parser = choice::pattern)]
    topics: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(args: &ResumeArgs) -> Result<(), Failure> {
    let mut target = args.client.connect()?;
    let mut topics = super::mirrored(&mut target, &args.topics)?;
    topics.retain(|topic| topic.mirror.state == State::Stopped);
    if let Some(topic) = topics.iter().find(|topic| !Reason::allows_resuming(&topic.mirror.reason)) {
        let (name, reason) = (&topic.name, &topic.mirror.reason);
        return Err(Failure::failed(format!(
            "topic {name} cannot follow again: {reason}\n  To copy it again, run `chronik topic delete {name}`."
        )));
    }
    if !topics.is_empty() {
        target.change_mirrors(topics.iter().map(|topic| topic.change_to(State::Following)).collect())?;
    }
    let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
    args.client.say(json!({ "resumed": names }), &format!("resumed {}", counted(names.len(), "topic")))
}
