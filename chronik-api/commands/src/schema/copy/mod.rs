//! `chronik schema import|export`: copies all schemas from one registry to another, with their ids and versions.
//!
//! Both registries are read into a [`catalog`], the source perhaps from its [`topic`]. The [`plan`] is their difference, so a
//! second run does only what the first has left. [`mod@write`] carries it out.

mod catalog;
mod plan;
mod topic;
mod write;

use super::address::{AddressArgs, FROM, TO};
use super::registry::Registry;
use super::{RegistryArgs, ids, in_context};
use crate::announce::DryRun;
use crate::cluster_choice::without_protocols;
use crate::signals::stop_when_asked;
use crate::{ClientArgs, output};
use catalog::Catalog;
use chronik_admin::failure::Failure;
use chronik_admin::schema::registry::failure;
use chronik_admin::text::counted;
use chronik_client::Client;
use chronik_wire::printable;
use chronik_wire::schemas::subject;
use clap::{ArgGroup, Args};
use plan::Plan;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The lines of each kind that are printed as text. JSON has all.
const LINES_MAX: usize = 20;
const RESERVING: &str = "reserving schema ids in this cluster";

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("source").required(true).multiple(true).args(["from", "from_topic", "from_bootstrap", "from_profile"])))]
pub struct ImportArgs {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    from: AddressArgs<FROM>,
    /// Read the topic of another registry instead [default: _schemas]
    #[arg(long, value_name = "TOPIC", help_heading = "Source", conflicts_with = "from")]
    #[arg(num_args = 0..=1, default_missing_value = "_schemas")]
    from_topic: Option<String>,
    /// The cluster with that topic, if it is another one. Without a topic, its own registry is read
    #[arg(long, value_name = "HOST:PORT", help_heading = "Source", conflicts_with = "from")]
    from_bootstrap: Option<String>,
    /// The same, with the addresses and the login of a profile
    #[arg(long, value_name = "NAME", help_heading = "Source", conflicts_with_all = ["from", "from_bootstrap"])]
    from_profile: Option<String>,
}

#[derive(Args, Debug)]
#[command(mut_arg("to", |url| url.required(true)))]
pub struct ExportArgs {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    to: AddressArgs<TO>,
}

#[derive(Args, Debug)]
struct Options {
    /// Put the subjects of the default context into this context, which has ids of its own
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Copy all that can be copied, although something else cannot
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl ImportArgs {
    /// The cluster that is the source. Variables with a login are for the target.
    fn source_cluster(&self) -> Result<Client, Failure> {
        let (from, own) = (&self.from.0, &self.options.registry);
        let timeout = own.client.timeout;
        if let Some(list) = &self.from_bootstrap {
            let security = from.security(list)?;
            let addresses = without_protocols(list, &from.security, &security)?;
            return Ok(Client::connect_with(&addresses, timeout, security)?);
        }
        if self.from_profile.is_some() {
            let (profile, security) = (self.from_profile.clone(), from.security.clone());
            let chosen = Default::default();
            return ClientArgs { bootstrap: None, profile, timeout, json: false, security, chosen }.connect();
        }
        if own.address.0.url.is_some() || from.has_security() {
            return Err(Failure::usage("name the cluster that has the topic with --from-bootstrap or --from-profile"));
        }
        own.client.connect()
    }

    fn read_source(&self) -> Result<Catalog, Failure> {
        if self.from.0.url.is_some() {
            return read_source(&mut Registry::beside(&self.from.0, &self.options.registry.client)?);
        }
        // Refuses a proxy, since it is only for a URL.
        self.from.0.proxy()?;
        let read = self.source_cluster().and_then(|mut client| match &self.from_topic {
            Some(name) => topic::read(&mut client, name),
            None => read_source(&mut Registry::of_cluster(client)?),
        });
        // The hints of the client name the options for the target.
        read.map_err(|why| match self.from_bootstrap {
            Some(_) => why.with_hint("The options for the source begin with --from, like --from-user and --from-ca."),
            None => why,
        })
    }
}

fn read_source(registry: &mut Registry) -> Result<Catalog, Failure> {
    Catalog::read(registry, &Catalog::default()).map_err(failure("reading the source"))
}

pub(super) fn import(args: &ImportArgs) -> Result<(), Failure> {
    let mut target = args.options.registry.open()?;
    copy(args.read_source()?, &mut target, &args.options, None)
}

pub(super) fn export(args: &ExportArgs) -> Result<(), Failure> {
    let mut target = Registry::beside(&args.to.0, &args.options.registry.client)?;
    let mut here = args.options.registry.open()?;
    let source = read_source(&mut here)?;
    let is_mirror = in_context(args.options.context.as_deref()).is_empty() && has_source(&mut here)?;
    copy(source, &mut target, &args.options, is_mirror.then_some(&mut here))
}

/// Whether a topic of the registry's cluster follows a source, or can return to it.
fn has_source(registry: &mut Registry) -> Result<bool, Failure> {
    let Registry::Cluster(client) = registry else { return Ok(false) };
    match client.describe_mirrors() {
        Ok(topics) => Ok(topics.iter().any(|topic| !topic.mirror.state.is_final())),
        Err(why) if why.is_transient() => Err(why.into()),
        // An export needs neither a broker that knows mirrors, nor the right to see them.
        Err(_) => Ok(false),
    }
}

/// `mirror` is the registry that `source` was read from, if its cluster is a mirror. Both registries are in use then.
fn copy(
    source: Catalog,
    target: &mut Registry,
    options: &Options,
    mirror: Option<&mut Registry>,
) -> Result<(), Failure> {
    let source = source.moved_to(&in_context(options.context.as_deref())).map_err(Failure::usage)?;
    let known = Catalog::read(target, &source).map_err(failure("reading the target"))?;
    let (mut plan, mut report) = Plan::new(&source, &known);
    // A registry without schemas has no settings in use.
    if mirror.is_some() && !known.versions.is_empty() {
        let warning =
            |what| format!("{what} is not copied, since this cluster is a mirror and the target may be newer");
        report.warnings.extend(plan.keep(&|_| true, &known).into_iter().map(warning));
    }
    let is_refused = !report.problems.is_empty() && !options.partial;
    let mut done = Ok(());
    if !is_refused {
        let versions = counted(plan.versions.len(), "version");
        target.announce(options.dry_run, &format!("add {versions} with their ids"))?;
        if options.dry_run.is_on {
            (report.copied, report.deleted) = (plan.versions.len(), plan.deletions.len());
            report.settings = plan.configs.len() + plan.modes.len();
        } else {
            if let Some(here) = mirror {
                // The target continues after the highest id that it gets, and so would this registry.
                let mut highest = ids::Highest::new();
                for (key, _) in &plan.versions {
                    let (context, id) = catalog::id_of(&key.0, &source.versions[key]);
                    let before = known.highest.get(&context).copied().unwrap_or(0);
                    let last = highest.entry(context).or_insert(before);
                    *last = id.max(*last);
                }
                for (context, id) in ids::stay_above(here, &highest).map_err(failure(RESERVING))? {
                    let context = ids::named(&context);
                    report.warnings.push(format!("this cluster leaves the ids up to {id} in {context} to the target"));
                }
            }
            done = write::write(&plan, &source, &known, target, &mut report, stop_when_asked()?);
        }
    }
    // After a failure, too: it says how much was copied.
    let printed = report.print(options);
    let problems = counted(report.problems.len(), "problem");
    done.and(match (is_refused, report.problems.is_empty() || options.partial) {
        (true, _) => Err(Failure::failed(format!(
            "nothing was changed, because of {problems}\n  \
             --partial copies all the rest. If the target uses the same ids, --context NAME keeps them apart."
        ))),
        (false, false) => Err(Failure::failed(format!("the copy is incomplete, because of {problems}"))),
        (false, true) => printed,
    })
}

/// Fails unless both registries answer, so that a mirror with a wrong URL or login does not start.
pub(crate) fn check_registries(source: &mut Registry, target: &mut Registry) -> Result<(), Failure> {
    let has_context = matches!(source, Registry::Http(http) if http.url().contains("/contexts/"));
    source.own_config("").map_err(|why| match has_context && why.status() == 404 {
        true => Failure::failed("--from-registry names a context, but a mirror copies all. Leave out /contexts/NAME"),
        false => failure("reading the registry of the source")(why),
    })?;
    target.own_config("").map(drop).map_err(failure("reading the registry of this cluster"))
}

/// Lets the target give out ids far above those of the source. Fails if that shows that both are one registry.
pub(crate) fn separate_ids(source: &mut Registry, target: &mut Registry) -> Result<(), Failure> {
    let mut highest = read_source(source)?.highest;
    highest.entry(String::new()).or_default();
    let reserved = ids::stay_above(target, &highest).map_err(failure(RESERVING))?;
    if !reserved.is_empty()
        && matches!(source, Registry::Http(_))
        && read_source(source)?.highest.iter().any(|(context, id)| reserved.get(context) == Some(id))
    {
        return Err(Failure::failed(
            "--from-registry names the registry of this cluster: it shows the ids that were just reserved here\n  \
             Name that of the source. If the source's clients use this one, leave out the option.",
        ));
    }
    Ok(())
}

/// How a target differs from its source.
pub(crate) struct Compared {
    /// The versions that it lacks and can get.
    pub missing: Vec<String>,
    /// The versions that only it has soft-deleted.
    pub deleted: Vec<String>,
    /// A message about those that it cannot get.
    pub problems: Option<String>,
}

/// Changes nothing.
pub(crate) fn compare(source: &mut Registry, target: &mut Registry) -> Result<Compared, Failure> {
    let source = Catalog::read(source, &Catalog::default()).map_err(failure("comparing the schemas"))?;
    let known = Catalog::read(target, &source).map_err(failure("comparing the schemas"))?;
    let (plan, report) = Plan::new(&source, &known);
    let deleted = known
        .versions
        .iter()
        .filter(|(key, own)| own.deleted && source.versions.get(*key).is_some_and(|it| !it.deleted));
    Ok(Compared {
        missing: plan.versions.iter().map(|(key, _)| printable(&catalog::named(key))).collect(),
        deleted: deleted.map(|(key, _)| printable(&catalog::named(key))).collect(),
        problems: report.all_problems(),
    })
}

/// Copies all that can be copied, for a mirror, and fails if something is left. It prints no report, but adds lines for people.
/// The `moved` topics keep their settings and their versions in the target.
pub(crate) fn follow(
    source: &mut Registry,
    target: &mut Registry,
    moved: &BTreeSet<String>,
    lines: &mut Vec<String>,
) -> Result<(), Failure> {
    let source = read_source(source)?;
    let known = Catalog::read(target, &source).map_err(failure("reading the target"))?;
    let (mut plan, mut report) = Plan::new(&source, &known);
    let is_moved = |scope: &str| match subject::split(scope).1 {
        "" => !moved.is_empty(),
        name => name.rsplit_once('-').is_some_and(|(topic, _)| moved.contains(topic)),
    };
    for what in plan.keep(&is_moved, &known) {
        report.warnings.push(format!("{what} is not copied, since a topic is switched"));
    }
    // Its last records may need such a version. One that was deleted here for good looks the same.
    for (key, _) in plan.versions.iter().filter(|(key, _)| is_moved(&key.0)) {
        let what = catalog::named(key);
        report.warnings.push(format!(
            "{what} is copied after its topic's switch. If it is unwanted, delete it without --permanent"
        ));
    }
    // If the process ends meanwhile, the next copy restores the mode of the subject.
    let done = write::write(&plan, &source, &known, target, &mut report, Default::default());
    let (copied, all) = (counted(report.copied, "schema version"), report.copied + report.present);
    lines.extend((report.copied > 0).then(|| format!("copied {copied}, which makes {all}")));
    let notes = report.warnings.iter().cloned().chain(report.changed_guids.iter().map(changed_guid));
    lines.extend(notes.take(LINES_MAX).map(|note| format!("schemas: {note}")));
    done.and(Failure::all(Vec::from_iter(report.all_problems())))
}

/// The warning for an entry of [`Report::changed_guids`].
fn changed_guid(entry: &Value) -> String {
    let [subject, version, from] = ["subject", "version", "from"].map(|field| output::cell(&entry[field]));
    let to = entry["to"].as_str().map_or("no guid".into(), |to| format!("the guid {to}"));
    format!("version {version} of {subject} has {to} in the target. Records that name {from} cannot be read there")
}

/// What a copy has done and found.
#[derive(Debug, Default)]
struct Report {
    /// Versions that were written, that the target had already, and that were soft-deleted there.
    copied: usize,
    present: usize,
    deleted: usize,
    /// Configurations and modes that were changed.
    settings: usize,
    /// Each is about something that is not copied.
    problems: Vec<String>,
    warnings: Vec<String>,
    /// Objects with `subject`, `version`, `id`, and the guids `from` and `to`. That is null if the target has no guids.
    changed_guids: Vec<Value>,
}

impl Report {
    /// One message for a mirror, if there are problems.
    fn all_problems(&self) -> Option<String> {
        let lines = Vec::from_iter(self.problems.iter().take(LINES_MAX).map(|line| printable(line)));
        (!lines.is_empty()).then(|| {
            format!(
                "the registries differ, so records may be read with a wrong schema or with none ({}):\n  {}\n  \
                 If both use the same ids, `chronik schema import` and `export` keep them apart with --context NAME. \
                 A mirror does not look there, so leave out --schemas and --from-registry afterwards.",
                counted(self.problems.len(), "problem"),
                lines.join("\n  ")
            )
        })
    }

    fn print(&self, options: &Options) -> Result<(), Failure> {
        let Self { copied, present, deleted, settings, problems, warnings, changed_guids } = self;
        let client = &options.registry.client;
        if client.json {
            let object = json!({
                "copied": copied,
                "present": present,
                "deleted": deleted,
                "settings": settings,
                "problems": problems,
                "warnings": warnings,
                "changed_guids": changed_guids,
            });
            return options.dry_run.print(client, object);
        }
        let guids: Vec<String> = changed_guids.iter().map(changed_guid).collect();
        for (kind, lines) in [("warning", warnings), ("warning", &guids), ("problem", problems)] {
            lines
                .iter()
                .take(LINES_MAX)
                .for_each(|line| chronik_admin::failure::note(&format!("chronik: {kind}: {}", printable(line))));
            if let Some(more @ 1..) = lines.len().checked_sub(LINES_MAX) {
                chronik_admin::failure::note(&format!("chronik: {more} more of these. --json lists all."));
            }
        }
        let (versions, settings) = (counted(*copied, "version"), counted(*settings, "setting"));
        let verb = if options.dry_run.is_on { "would copy" } else { "copied" };
        output::line(&format!(
            "{verb} {versions}, {settings} and {}; {present} in the target already",
            counted(*deleted, "deletion")
        ))
    }
}
