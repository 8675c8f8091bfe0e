//! The registries of both clusters: the options that name them, and what each command copies or compares.

use super::comparison::Findings;
use super::source::{Link, Sides, at_source};
use super::states::listed;
use crate::ClientArgs;
use crate::output::{self, Failure};
use crate::schema::address::{AddressArgs, FROM_REGISTRY};
use crate::schema::copy;
use crate::schema::registry::Registry;
use clap::Args;
use std::collections::BTreeSet;
use std::time::Duration;

/// A running copier may end the mode IMPORT of a subject that a switch writes. So a switch tries this often, with this pause.
const ATTEMPTS_MAX: usize = 4;
const PAUSE: Duration = Duration::from_millis(250);

const NOT_EXAMINED: &str = "Schemas are not examined. If the records use a registry, add --from-registry URL, or \
    --schemas if the source is chronik.";
const RESERVE: &str = "If clients still register schemas at the source, both registries give out the same ids. \
    `chronik schema configure --reserve-ids N` here prevents that, with N far above the source's ids.";
const EXPORT: &str = "Run `chronik schema export --to URL` after the return, and before clients start at the source. \
    Until then, the lock may refuse it.";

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

    pub fn check_switch(&mut self, findings: &mut Findings) -> Result<(), Failure> {
        let Some((source, here)) = &mut self.0 else {
            findings.warnings.push(NOT_EXAMINED.into());
            return Ok(());
        };
        let (missing, problems) = copy::compare(source, here)?;
        findings.refusals.extend(problems.map(|why| refusal(&why, "switch")));
        findings.warnings.extend(lacks("This cluster", &missing).map(|it| format!("{it} The switch copies them.")));
        findings.warnings.push(RESERVE.into());
        Ok(())
    }

    /// Returns a warning for the plan.
    pub fn check_return(&mut self) -> Result<Option<String>, Failure> {
        let Some((source, here)) = &mut self.0 else {
            return Ok(Some(format!("{NOT_EXAMINED} Schemas that were registered here are not copied back. {EXPORT}")));
        };
        match copy::compare(here, source)? {
            (_, Some(why)) => {
                let why = format!("in an export from this cluster, {why}");
                Err(Failure::failed(refusal(&why, "return")))
            }
            (missing, None) => Ok(lacks("The source", &missing).map(|it| format!("{it} {EXPORT}"))),
        }
    }

    /// Prints what it finds to standard error. Returns false if this cluster is known to lack schemas of the source.
    pub fn verify(&mut self) -> Result<bool, Failure> {
        let Some((source, here)) = &mut self.0 else {
            output::note(NOT_EXAMINED);
            return Ok(true);
        };
        let (missing, problems) = copy::compare(source, here)?;
        let remedy = "`chronik mirror run --once` with the same registry copies them.";
        let lacking = lacks("This cluster", &missing).map(|it| format!("{it} {remedy}"));
        lacking.iter().chain(&problems).for_each(|line| output::note(line));
        Ok(lacking.is_none() && problems.is_none())
    }
}

fn lacks(who: &str, missing: &[String]) -> Option<String> {
    (!missing.is_empty()).then(|| format!("{who} lacks schemas: {}.", listed(missing)))
}

fn refusal(why: &str, verb: &str) -> String {
    format!("{why}\n  To {verb} anyway, leave out --schemas and --from-registry.")
}
