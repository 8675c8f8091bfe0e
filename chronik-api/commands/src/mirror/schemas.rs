//! The registries of both clusters: the options that name them, and what each command copies or compares.

use super::comparison::Findings;
use super::named_schemas;
use super::plan::Plan;
use super::source::{Link, Sides, at_source};
use super::states::listed;
use crate::ClientArgs;
use crate::schema::address::{AddressArgs, FROM_REGISTRY};
use crate::schema::copy::{self, Compared};
use crate::schema::ids::{self, GAP, Highest};
use crate::schema::registry::Registry;
use chronik_admin::failure::{self, Failure};
use chronik_admin::schema::named::NamedSchemas;
use chronik_client::Client;
use chronik_wire::schemas::{Answer, Error, Request, Source, code};
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A running copier may end the mode IMPORT of a subject that a switch writes. So a switch tries this often, with this pause.
const ATTEMPTS_MAX: usize = 4;
const PAUSE: Duration = Duration::from_millis(250);

const NOT_EXAMINED: &str = "Schemas are not examined. If the records use a registry, add --from-registry URL, or \
    --schemas if the source is chronik.";
const EXPORT: &str = "Run `chronik schema export --to URL` after the return, and before clients start at the source. \
    Until then, the lock may refuse it. If the source validates records, the return lifts the lock and stops at the first \
    unknown schema: export then, and repeat the return.";
const REUSE: &str = "New schemas may get ids that copied records name. Before clients register any, run `chronik schema \
    configure --reserve-ids N` for each context, with N far above the source's ids.";

#[derive(Args, Clone, Debug)]
pub struct SchemaArgs {
    /// Include the schemas of the source's own registry, if the source is chronik
    #[arg(long, conflicts_with = "from-registry", help_heading = "Registry of the source")]
    schemas: bool,
    #[command(flatten)]
    registry: AddressArgs<FROM_REGISTRY>,
}

/// The registry of the source and that of this cluster, if an option asks for schemas.
pub struct Schemas(Option<(Registry, Registry)>);

impl SchemaArgs {
    /// Fails unless both registries answer. May ask for a password.
    pub fn open(&self, client: &ClientArgs, link: &Link) -> Result<Schemas, Failure> {
        let address = &self.registry.0;
        let mut source = if address.url.is_some() {
            Registry::beside(address, client)?
        } else {
            address.refuse_without("--from-registry URL")?;
            if !self.schemas {
                return Ok(Schemas(None));
            }
            Registry::of_cluster(link.source.connect().map_err(at_source)?)?
        };
        let mut here = Registry::of_cluster(client.connect()?)?;
        copy::check_registries(&mut source, &mut here)?;
        Ok(Schemas(Some((source, here))))
    }
}

impl Schemas {
    /// Copies all that can be copied, and fails if something is left.
    pub fn copy(&mut self, sides: &mut Sides, lines: &mut Vec<String>) -> Result<(), Failure> {
        let Some((source, here)) = &mut self.0 else { return Ok(()) };
        let mut moved = sides.target.describe_mirrors()?;
        moved.retain(|topic| topic.mirror.state.accepts_writes());
        copy::follow(source, here, &moved.into_iter().map(|topic| topic.name).collect(), lines)
    }

    /// The same for a switch.
    pub fn copy_last(&mut self, sides: &mut Sides, notes: &mut BTreeSet<String>) -> Result<(), Failure> {
        let mut lines = Vec::new();
        let mut copied = self.copy(sides, &mut lines);
        for _ in 1..ATTEMPTS_MAX {
            if matches!(copied, Err(Failure::Failed(_))) {
                std::thread::sleep(PAUSE);
                copied = self.copy(sides, &mut lines);
            }
        }
        notes.extend(lines);
        copied
    }

    /// Before a switch, since both registries give out ids afterwards.
    pub fn separate_ids(&mut self) -> Result<(), Failure> {
        self.0.as_mut().map_or(Ok(()), |(source, here)| copy::separate_ids(source, here))
    }

    pub fn check_switch(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let Some((source, here)) = &mut self.0 else {
            findings.warnings.push(NOT_EXAMINED.into());
            return Ok(());
        };
        let Compared { missing, deleted, problems } = copy::compare(source, here)?;
        findings.warnings.extend(deleted_here(&deleted));
        findings.refusals.extend(problems.map(|why| refusal(&why, "switch")));
        findings.warnings.extend(lacks("This cluster", &missing).map(|it| format!("{it} The switch copies them.")));
        findings.warnings.push("New schemas here get ids far above those of the source. This cannot be undone.".into());
        Ok(())
    }

    /// Returns a warning for the plan.
    pub fn check_return(&mut self) -> Result<Option<String>, Failure> {
        let Some((source, here)) = &mut self.0 else {
            return Ok(Some(format!("{NOT_EXAMINED} Schemas that were registered here are not copied back. {EXPORT}")));
        };
        match copy::compare(here, source)? {
            Compared { problems: Some(why), .. } => {
                let why = format!("in an export from this cluster, {why}");
                Err(Failure::failed(refusal(&why, "return")))
            }
            Compared { missing, .. } => Ok(lacks("The source", &missing).map(|it| format!("{it} {EXPORT}"))),
        }
    }

    /// Prints what it finds to standard error. Returns false if this cluster is known to lack schemas of the source, or if
    /// the source hides some that the records of a topic name.
    pub(super) fn verify(&mut self, named: &BTreeMap<String, NamedSchemas>) -> Result<bool, Failure> {
        let Some((source, here)) = &mut self.0 else {
            failure::note(NOT_EXAMINED);
            return Ok(true);
        };
        let Compared { missing, deleted, problems } = copy::compare(source, here)?;
        let remedy = "`chronik mirror run --once` with the same registry copies them.";
        let lacking = lacks("This cluster", &missing).map(|it| format!("{it} {remedy}"));
        lacking.iter().chain(&problems).chain(&deleted_here(&deleted)).for_each(|line| failure::note(line));
        let hidden = named_schemas::hidden(source, named)?;
        if !hidden.is_empty() {
            failure::note(&format!(
                "Records name schemas that this login may not read at the source, so they are neither copied nor compared: {}. \
                 Use a login that may describe all subjects.",
                listed(&hidden)
            ));
        }
        Ok(lacking.is_none() && problems.is_none() && hidden.is_empty())
    }
}

/// What a failover does in this cluster's registry. Records are copied sooner than schemas, so they may name ids that it lacks.
pub(super) struct Failover(Highest);

impl Failover {
    /// With `allows_reuse`, the registry is never asked, so it cannot delay the failover. Its failures never refuse one: ids
    /// can still be reserved afterwards.
    pub fn plan(target: &mut Client, allows_reuse: bool, plan: &mut Plan) -> Self {
        match (!allows_reuse).then(|| ids::highest(target)) {
            Some(Ok(highest)) => {
                plan.step(format!("Before all that, skip {GAP} schema ids, which the source may have given out."));
                plan.warn("Schemas are not compared. The source's last ones may be missing, and conflicts that the copier has printed remain.");
                return Self(highest);
            }
            Some(Err(why)) if why.error_code == code::OFF => {}
            Some(Err(why)) => _ = plan.warn(not_skipped(&why)),
            None => _ = plan.warn(REUSE),
        }
        Self(Highest::new())
    }

    pub fn skip_ids(&self, target: &mut Client, plan: &mut Plan) {
        if let Err(why) = ids::stay_above(target, &self.0) {
            let warning = not_skipped(&why);
            failure::note(&warning);
            plan.warn(warning);
        }
    }

    /// Names the subjects that a killed copier may have left in the mode IMPORT, as far as the registry answers.
    pub fn warn_of_imports(&self, target: &mut impl Source) {
        if self.0.is_empty() {
            return;
        }
        let Ok(Answer::Names(scopes)) = target.ask(&Request::WithSettings { page: Default::default() }) else { return };
        for scope in scopes {
            match target.ask(&Request::Mode { subject: scope.clone(), default_to_global: false }) {
                Ok(Answer::Mode(own)) if own.mode == "IMPORT" => failure::note(&format!(
                    "{scope} is in the mode IMPORT, and refuses new schemas. `chronik schema configure {scope} --reset mode` ends that."
                )),
                Err(why) if why.status() >= 500 => return,
                _ => {}
            }
        }
    }
}

fn not_skipped(why: &Error) -> String {
    format!("Schema ids cannot be skipped: {}\n  {REUSE}", chronik_wire::printable(&why.message))
}

fn deleted_here(versions: &[String]) -> Option<String> {
    let remedy = "Register them again if producers need them.";
    (!versions.is_empty()).then(|| format!("Schemas are soft-deleted only here: {}. {remedy}", listed(versions)))
}

fn lacks(who: &str, missing: &[String]) -> Option<String> {
    (!missing.is_empty()).then(|| format!("{who} lacks schemas: {}.", listed(missing)))
}

fn refusal(why: &str, verb: &str) -> String {
    format!("{why}\n  To {verb} anyway, leave out --schemas and --from-registry.")
}
