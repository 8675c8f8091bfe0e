//! `chronik mirror switch --cancel`: ends a switch that has begun, and unlocks the topics at the source.

use super::SwitchArgs;
use crate::mirror::plan::Plan;
use crate::mirror::source::{Sides, at_source};
use crate::mirror::{ends, lock, states};
use chronik_admin::failure::Failure;
use chronik_client::{Client, Retries};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::switching::{Cancel, cancel};
use chronik_core::partition::mirrored::State;
use serde_json::json;

fn next(topics: &[Mirrored]) -> Result<Cancel, Failure> {
    cancel(topics).map_err(|why| states::refused("cancel the switch of", why))
}

/// Locks those of the topics again that another switch has begun while their earlier lock was being removed.
pub(super) fn restore_locks(sides: &mut Sides, topics: &[Mirrored]) -> Result<(), Failure> {
    let mut topics = states::again(&mut sides.target, topics)?;
    topics.retain(|topic| matches!(topic.mirror.state, State::Switching | State::Switched | State::Finished));
    lock::make(&mut sides.source, &lock::stored(&topics)).map_err(at_source)
}

pub(super) fn run(args: &SwitchArgs, mut target: Client, topics: Vec<Mirrored>) -> Result<(), Failure> {
    let named = states::named("topic", &ends::names(&topics));
    if next(&topics)? == Cancel::Done {
        return super::say(args, &mut target, &topics, json!({}), &format!("{named}: there is no switch to cancel"));
    }
    let mut sides = Sides::connect(&args.source, &args.client, target, &topics)?;
    let (mut plan, changes) = (Plan::default(), lock::stored(&topics));
    plan.step("End the switch here. Topics that have not stopped follow the source again.");
    if !changes.is_empty() {
        plan.step("Unlock the source.").changes(&changes, true);
    }
    plan.show(args.dry_run, &mut sides.target, &format!("cancel the switch of {named}"))?;
    let mut line = String::new();
    if !args.dry_run.is_on {
        take_back(&mut sides, topics.clone()).map_err(|why| why.with_hint("The source may still be locked."))?;
        line = format!("cancelled the switch of {named}. Start the clients with the source's address");
    }
    super::say(args, &mut sides.target, &topics, json!({ "plan": plan.to_json() }), &line)
}

fn take_back(sides: &mut Sides, mut topics: Vec<Mirrored>) -> Result<(), Failure> {
    let mut retries = Retries::within(sides.target.timeout());
    loop {
        let is_made = match next(&topics)? {
            Cancel::Done => return Ok(()),
            Cancel::Follow(changes) => states::change(&mut sides.target, changes)?,
            Cancel::TakeBack(changes) => {
                // A new connection may have reached another cluster.
                sides.source_metadata(&[])?;
                lock::take_back(&mut sides.source, &lock::stored(&topics)).map_err(at_source)?;
                if states::change(&mut sides.target, changes)? {
                    return Ok(());
                }
                restore_locks(sides, &topics)?;
                false
            }
        };
        if !is_made && !retries.pause() {
            return Err(Failure::failed("another command keeps changing the topics. End it, and repeat this one"));
        }
        topics = states::again(&mut sides.target, &topics)?;
    }
}
