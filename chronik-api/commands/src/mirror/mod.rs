//! `chronik mirror`: copies topics of another cluster with equal offsets, and moves their clients here and back.
//!
//! The rules are in [`chronik_core::mirror`]. These modules observe both clusters, and carry out the steps.
//!
//! - [`check`], [`mod@run`], [`resume`], [`status`], [`verify`], [`switch`], [`returning`]: one command each. [`release`]:
//!   `finish|failover`.
//! - [`source`]: connects to both clusters. [`choice`]: chooses topics by patterns. [`plan`]: shows what a command will do.
//! - [`copier`]: copies records. [`extras`]: copies the rest: [`topics`], [`settings`], [`groups`], [`group_settings`],
//!   [`security`], [`quotas`], [`schemas`]. [`written`]: which of them follow. [`tombstones`]: checks a copy before it keeps them longer.
//! - [`lock`]: changes the source, and takes that back. [`survey`]: finds out whether that will work. [`ends`]: reads the ends
//!   of logs. [`states`]: changes the states of topics. [`compare`]: compares records. [`comparison`]: compares the rest.

mod check;
mod choice;
mod compare;
mod comparison;
mod copier;
mod ends;
mod extras;
mod group_settings;
mod groups;
mod lock;
mod named_schemas;
mod plan;
mod quotas;
mod release;
mod resume;
mod returning;
mod run;
mod schemas;
mod security;
mod settings;
mod source;
mod states;
mod status;
mod survey;
mod switch;
mod tombstones;
mod topics;
mod verify;
mod written;

pub use choice::{Choice, pattern};

use chronik_admin::failure::Failure;
use chronik_admin::mirror_locks::remaining_locks;
use chronik_admin::topic::patterns;
use chronik_client::Client;
use chronik_core::metadata::mirror::Mirrored;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Say whether a Kafka cluster can move to chronik, without changing anything
    Check(Box<check::CheckArgs>),
    /// Follow topics of another cluster with equal offsets, together with their groups, ACLs and quotas
    ///
    /// The command runs until it is stopped. It can be killed at any time, and continues at the ends of the logs here.
    Run(Box<run::RunArgs>),
    /// Show the state and the lag of mirrored topics
    ///
    /// It connects to the source only with --from, --source-config or --from-profile.
    Status(Box<status::StatusArgs>),
    /// Compare the committed records of both clusters
    ///
    /// The exit code is 0 if they are equal, 3 if they differ, and 1 if they could not be compared.
    Verify(Box<verify::VerifyArgs>),
    /// Stop writes at the source, copy the rest, and accept writes here
    Switch(Box<switch::SwitchArgs>),
    /// Write everything since the switch back to the source, and follow it again
    Return(Box<returning::ReturnArgs>),
    /// Give up the way back of switched topics
    #[command(mut_arg("allow_schema_id_reuse", |option| option.hide(true)))]
    Finish(Box<release::ReleaseArgs>),
    /// Accept writes here without the source, which is lost. There is no way back
    Failover(Box<release::ReleaseArgs>),
    /// Let stopped topics follow again. A topic stops again if its reason still holds
    Resume(Box<resume::ResumeArgs>),
}

pub fn run(command: MirrorCommand) -> Result<(), Failure> {
    match command {
        MirrorCommand::Check(args) => check::run(&args),
        MirrorCommand::Run(args) => run::run(&args),
        MirrorCommand::Status(args) => status::run(&args),
        MirrorCommand::Verify(args) => verify::run(&args),
        MirrorCommand::Switch(args) => switch::run(&args),
        MirrorCommand::Return(args) => returning::run(&args),
        MirrorCommand::Finish(args) => release::finish(&args),
        MirrorCommand::Failover(args) => release::failover(&args),
        MirrorCommand::Resume(args) => resume::run(&args),
    }
}

/// Says how to remove the locks that these topics have left at their sources.
pub(crate) fn warn_of_remaining_locks(topics: &[Mirrored]) {
    remaining_locks(topics).iter().for_each(|line| chronik_admin::failure::note(line));
}

/// The mirrored topics with these names or patterns, or all if there are none. Fails if one matches no mirrored topic.
fn mirrored(target: &mut Client, patterns: &[String]) -> Result<Vec<Mirrored>, Failure> {
    let mut topics = target.describe_mirrors()?;
    if let Some(pattern) = patterns.iter().find(|it| !topics.iter().any(|topic| patterns::matches(it, &topic.name))) {
        let at = target.bootstrapped_at();
        return Err(Failure::failed(format!(
            "the cluster at {at} has no mirrored topic {pattern}: `chronik mirror status` shows all"
        )));
    }
    topics.retain(|topic| patterns.is_empty() || patterns.iter().any(|it| patterns::matches(it, &topic.name)));
    Ok(topics)
}
