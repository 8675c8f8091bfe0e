//! `chronik topic shadow|move-storage`. Both set goals in the topic's configuration, and read the brokers' reports.

mod report;

use crate::follow::follow;
use crate::output::print_json;
use crate::{ClientArgs, configs};
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::{self, Failure};
use chronik_client::Client;
use chronik_core::metadata::engines::STORAGE;
use chronik_core::metadata::second_engine::{MOVE, Move, SHADOW, SecondEngine, Shadow};
use chronik_wire::operations::RestartShadow;
use clap::Args;
use report::{DURABILITY, Report};
use std::io::{self, Write};
use std::time::Duration;

/// How often the brokers are asked during a move.
const ASK_EVERY: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
pub struct ShadowArgs {
    /// The topic
    name: String,
    /// Start a shadow with this engine: segment, memory, or a name in [[storage.plugins]]
    #[arg(group = "action")]
    engine: Option<String>,
    /// Close the shadow's engine, start it again and check what it has kept; also continues a shadow that has failed
    #[arg(long, group = "action")]
    restart: bool,
    /// Like --restart, but kill the process
    #[arg(long, group = "action")]
    kill: bool,
    /// End the shadow and delete its files
    #[arg(long, group = "action")]
    stop: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Args, Debug)]
pub struct MoveArgs {
    /// The topic
    name: String,
    /// The new engine: segment, or a name in [[storage.plugins]]
    #[arg(group = "action")]
    engine: Option<String>,
    /// Move although the engine has not run as a shadow of the topic
    #[arg(long, requires = "engine")]
    without_shadow: bool,
    /// End the move and delete the records in the former engine
    #[arg(long, group = "action")]
    confirm: bool,
    /// End a move while the former engine is the topic's, and delete the copy
    #[arg(long, group = "action")]
    cancel: bool,
    #[command(flatten)]
    client: ClientArgs,
}

fn change(client: &mut Client, topic: &str, changes: &[(&str, Operation<'_>)]) -> Result<(), Failure> {
    let doing = format!("changing the storage of topic {topic}");
    Ok(configs::alter_at_controller(client, &[Owner::Topic(topic)], changes, false, &doing)?)
}

/// Prints the result of a change: this text, or the report as JSON.
fn done(client: &mut Client, topic: &str, args: &ClientArgs, text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    Ok(if args.json { print_json(&mut out, &Report::of(client, topic)?.to_json()) } else { writeln!(out, "{text}") }?)
}

pub(super) fn shadow(args: &ShadowArgs) -> Result<(), Failure> {
    let (name, mut client) = (&args.name, args.client.connect()?);
    let report = Report::of(&mut client, name)?;
    let running = if let Some(SecondEngine::Shadow(shadow)) = &report.second { Some(shadow) } else { None };
    let see = format!("See the report with: chronik topic shadow {name}");
    let text = match (&args.engine, running) {
        (Some(engine), Some(running)) if *engine == running.engine => {
            format!("topic {name} has this shadow already. {see}")
        }
        (Some(engine), _) => {
            change(&mut client, name, &[(SHADOW, Operation::Set(engine))])?;
            format!("topic {name} has the shadow {engine}. {see}")
        }
        (None, None) if args.stop => format!("topic {name} has no shadow"),
        (None, None) => {
            return Err(Failure::failed(format!(
                "topic {name} has no shadow: start one with chronik topic shadow {name} ENGINE"
            )));
        }
        (None, Some(_)) if args.stop => {
            change(&mut client, name, &[(SHADOW, Operation::Delete)])?;
            format!("topic {name} has no shadow any more")
        }
        (None, Some(_)) if args.restart || args.kill => {
            let request = RestartShadow { topic: name.clone(), kills: args.kill };
            client.operate(&request, &format!("restarting the shadow of topic {name}"))?;
            format!(
                "the shadow of topic {name} will be {} and checked. {see}",
                if args.kill { "killed" } else { "restarted" }
            )
        }
        (None, Some(running)) => return print_shadow(&report, running, args),
    };
    done(&mut client, name, &args.client, &text)
}

fn print_shadow(report: &Report, shadow: &Shadow, args: &ShadowArgs) -> Result<(), Failure> {
    let (mut out, name, engine) = (io::stdout().lock(), &args.name, &shadow.engine);
    let has_failed = !report.failures().is_empty();
    if args.client.json {
        print_json(&mut out, &report.to_json())?;
    } else {
        report.print_replicas(&mut out)?;
        writeln!(out)?;
        report.print_engines(engine, &mut out)?;
        if report.is_equal() && !has_failed {
            writeln!(out, "\nNo differences. To use the engine: chronik topic move-storage {name} {engine}")?;
        }
    }
    match has_failed {
        true => Err(Failure::failed(format!(
            "the shadow {engine} has failed; topic {name} is not affected. Continue it with --restart, or end it with --stop"
        ))),
        false => Ok(()),
    }
}

pub(super) fn move_storage(args: &MoveArgs) -> Result<(), Failure> {
    let (name, mut client) = (&args.name, args.client.connect()?);
    let report = Report::of(&mut client, name)?;
    let running = if let Some(SecondEngine::Move(moves)) = &report.second { Some(moves) } else { None };
    let (storage, again) = (&report.storage, format!("chronik topic move-storage {name}"));
    let text = match (&args.engine, running) {
        (Some(engine), None) if engine == storage => format!("topic {name} is kept by {engine} already"),
        (Some(engine), _) => {
            let moves = match running {
                Some(moves) if [&moves.from, &moves.to].contains(&engine) => moves.clone(),
                _ => begin(&mut client, &report, engine, args)?,
            };
            if engine != storage {
                wait(&mut client, name, &moves, Report::is_equal)?;
                change(&mut client, name, &[(STORAGE, Operation::Set(engine))])?;
            }
            wait(&mut client, name, &moves, Report::is_served_by_its_engine)?;
            let (other, ends) = (moves.other_than(engine), if *engine == moves.to { "--confirm" } else { "--cancel" });
            format!(
                "topic {name} is served by {engine}. {other} also keeps all records.\n  \
                 To delete them there: {again} {ends}\n  To go back:           {again} {other}"
            )
        }
        (None, None) if args.confirm || args.cancel => {
            return Err(Failure::failed(format!("topic {name} is not being moved: it is kept by {storage}")));
        }
        (None, None) => match &report.second {
            Some(SecondEngine::Shadow(Shadow { engine, .. })) => {
                format!("topic {name} is kept by {storage}, and is not being moved. It has the shadow {engine}")
            }
            _ => format!("topic {name} is kept by {storage}, and is not being moved"),
        },
        (None, Some(moves)) if args.confirm || args.cancel => {
            let wanted = if args.confirm { &moves.to } else { &moves.from };
            if wanted != storage {
                let ends = if args.confirm { "--cancel" } else { "--confirm" };
                return Err(Failure::failed(format!(
                    "topic {name} is served by {storage}. To keep it there: {again} {ends}\n  \
                     To keep it in {wanted}, first run {again} {wanted}"
                )));
            }
            if args.confirm && !report.is_served_by_its_engine() {
                return Err(Failure::failed(format!("not all replicas have moved: {}", report.progress())));
            }
            change(&mut client, name, &[(MOVE, Operation::Delete)])?;
            let other = moves.other_than(storage);
            // A topic in a volatile engine gets this durability without asking for it.
            if args.confirm && report.is_unsynced {
                failure::note(&format!(
                    "topic {name} still has {DURABILITY}=replicated, so a power failure can lose its latest records. \
                     If its engine can sync: chronik topic configure {name} {DURABILITY}=fsync"
                ));
            }
            match report.is_served_by_its_engine() {
                true => format!(
                    "topic {name} is kept by {storage} alone. The brokers now delete its records in {other}, if they have that engine"
                ),
                false => format!(
                    "the move of topic {name} has ended, but {storage} does not serve all replicas yet: {}\n  \
                     The brokers need {other} until it does.",
                    report.progress()
                ),
            }
        }
        (None, Some(moves)) => {
            if !args.client.json {
                report.print_replicas(&mut io::stdout().lock())?;
            }
            format!("topic {name} moves from {} to {}: {}", moves.from, moves.to, report.progress())
        }
    };
    done(&mut client, name, &args.client, &text)
}

/// Replaces the topic's shadow by a move to this engine.
fn begin(client: &mut Client, report: &Report, engine: &str, args: &MoveArgs) -> Result<Move, Failure> {
    let name = &args.name;
    let doubt = match &report.second {
        _ if args.without_shadow => None,
        // The controller says what to do.
        Some(SecondEngine::Move(_)) => None,
        Some(SecondEngine::Shadow(shadow)) if shadow.engine == engine => {
            let is_clean = report.is_equal() && report.failures().is_empty();
            (!is_clean).then(|| format!("the shadow is not clean: {}", report.progress()))
        }
        _ => Some(format!("{engine} has not been tried: first run chronik topic shadow {name} {engine}")),
    };
    if let Some(doubt) = doubt {
        return Err(Failure::failed(format!("{doubt}\n  To move anyway, add --without-shadow.")));
    }
    let moves = Move { from: report.storage.clone(), to: engine.to_owned() };
    change(client, name, &[(SHADOW, Operation::Delete), (MOVE, Operation::Set(&moves.to_string()))])?;
    Ok(moves)
}

/// Prints the progress of a move until the condition holds. The operator ends the wait, since a copy may take hours.
fn wait(client: &mut Client, topic: &str, moves: &Move, is_done: fn(&Report) -> bool) -> Result<(), Failure> {
    let mut is_known = false;
    follow(ASK_EVERY, |waiting| {
        let report = Report::of(client, topic)?;
        let is_running = report.second == Some(SecondEngine::Move(moves.clone()));
        if is_running && is_done(&report) {
            return Ok(Some(()));
        }
        is_known |= is_running;
        if waiting.is_time_to_print() {
            if !is_running {
                let (how, storage) =
                    (if is_known { "was ended by someone else" } else { "has not begun" }, report.storage);
                return Err(Failure::failed(format!("the move of topic {topic} {how}: it is kept by {storage}")));
            }
            failure::note(&report.progress());
        }
        Ok(None)
    })
}
