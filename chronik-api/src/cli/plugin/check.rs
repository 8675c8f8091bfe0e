//! `chronik plugin check`: checks a storage plug-in against the rules of the contract, and prints the results as a
//! table or as JSON.
//!
//! Each rule is checked in a separate process of this program ([`chronik_plugin_check`]). The hidden last argument
//! tells that process what to do.

use chronik_admin::failure::{self, Failure};
use chronik_commands::output::{self, Table};
use chronik_core::wal::Survives;
use chronik_plugin_check::kinds::{Kind, kinds};
use chronik_plugin_check::trial::{self, Introduced, Verdict};
use chronik_plugin_check::{Again, NOT_CHECKED, Rule, Subject, bench, judge, writer};
use chronik_plugin_host::CAP_REPLACE;
use chronik_wire::printable;
use clap::Args;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::exit;

#[derive(Args, Debug)]
pub(in crate::cli) struct CheckArgs {
    /// The shared library
    file: PathBuf,
    /// The engine's options as a JSON object, as in storage.plugin.options
    #[arg(long, value_name = "JSON", default_value = "{}", hide_default_value = true)]
    engine_options: String,
    /// Check only rules whose names start with this, like --rule k01; repeatable
    #[arg(long, value_name = "PREFIX")]
    rule: Vec<String>,
    /// Also check that it continues with the data of this earlier version of the plug-in
    #[arg(long, value_name = "OLD_FILE")]
    from: Option<PathBuf>,
    /// Do not measure
    #[arg(long)]
    no_bench: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// The task of a subprocess.
    #[arg(hide = true)]
    part: Option<String>,
}

/// What a check has found.
struct Checked {
    subject: Subject,
    introduced: Option<Introduced>,
    results: Vec<(Rule, Verdict)>,
    broken: usize,
    measured: Option<Vec<bench::Measured>>,
}

pub(super) fn run(args: CheckArgs) -> Result<(), Failure> {
    let library = std::path::absolute(&args.file)
        .map_err(|why| Failure::usage(format!("{} is no path: {why}", args.file.display())))?;
    let is_object = serde_json::from_str::<Value>(&args.engine_options).is_ok_and(|json| json.is_object());
    if !is_object {
        return Err(Failure::usage("--engine-options is not a JSON object; write it like '{\"key\": 1}'"));
    }
    let subject = Subject { library, options: args.engine_options.clone() };
    let program =
        std::env::current_exe().map_err(|why| Failure::failed(format!("cannot start myself again: {why}")))?;
    let mut arguments = vec!["plugin".into(), "check".into(), "--engine-options".into(), args.engine_options.into()];
    if let Some(from) = &args.from {
        let from = from.canonicalize().map_err(|why| Failure::usage(format!("--from {}: {why}", from.display())))?;
        arguments.extend(["--from".into(), from.into_os_string()]);
    }
    let file = subject.library.clone().into_os_string();
    let again = Again { program, arguments: arguments.into_iter().chain([file]).collect() };
    if let Some(part) = args.part {
        return run_part(&subject, &again, &part);
    }
    check_prefixes(&args.rule, args.from.is_some())?;
    let (introduced, results) =
        trial::all(&again, &args.rule).map_err(|why| Failure::failed(chronik_plugin_check::whole(&why)))?;
    let broken = results.iter().filter(|(_, verdict)| matches!(verdict, Verdict::Broken(_))).count();
    // A plug-in that breaks rules is not measured, since it might crash this process.
    let measured = match &introduced {
        Some(is) if broken == 0 && !args.no_bench => {
            Some(bench::compare_with_built_in(&subject, &is.info.name).map_err(Failure::failed)?)
        }
        _ => None,
    };
    let checked = Checked { subject, introduced, results, broken, measured };
    if args.json { output::json(as_json(&checked)) } else { print(&checked) }?;
    match broken {
        0 => Ok(()),
        1 => Err(Failure::failed("one rule is broken")),
        _ => Err(Failure::failed(format!("{broken} rules are broken"))),
    }
}

/// Warns about each `--rule` that selects nothing. Fails if none selects a rule, because the check would pass then.
fn check_prefixes(prefixes: &[String], has_earlier_file: bool) -> Result<(), Failure> {
    let mut names: Vec<&str> = chronik_plugin_check::rules().iter().map(|rule| rule.name).collect();
    if has_earlier_file {
        names.push(trial::UPGRADE_RULE_NAME);
    }
    let selects = |prefix: &String| names.iter().any(|name| name.starts_with(prefix.as_str()));
    let checks_something = prefixes.iter().any(selects);
    for prefix in prefixes.iter().filter(|prefix| !selects(prefix)) {
        let problem = format!(
            "--rule {} selects no rule: write the beginning of a name in lower case, like k or k01. Rule u01 needs --from",
            printable(prefix)
        );
        if !checks_something {
            return Err(Failure::usage(problem));
        }
        failure::note(&format!("chronik: warning: {problem}"));
    }
    Ok(())
}

/// Carries out the task of a subprocess and exits, since a plug-in may prevent a normal shutdown.
fn run_part(subject: &Subject, again: &Again, part: &str) -> Result<(), Failure> {
    let logging = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::ERROR)
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_target(false)
        .without_time()
        .try_init();
    if let Err(why) = logging {
        return Err(Failure::failed(format!("nobody would hear what the plug-in says: {why}")));
    }
    let line = match part.split_once(' ') {
        None if part == "introduce" => {
            let is = trial::introduce(subject).map_err(|why| Failure::failed(chronik_plugin_check::whole(&why)))?;
            format!("{}\n", is.line())
        }
        Some(("rule", name)) => judge::one(subject, again, name).unwrap_or_else(|| exit(1)),
        Some(("writer", directory)) => match writer::serve(subject, Path::new(directory)) {
            Ok(()) => exit(0),
            Err(why) => {
                let _nobody_may_read = writeln!(io::stderr(), "{why}");
                exit(1);
            }
        },
        _ => return Err(Failure::usage(format!("unexpected argument {:?}", printable(part)))),
    };
    let mut out = io::stdout().lock();
    out.write_all(line.as_bytes()).and_then(|()| out.flush())?;
    exit(0)
}

fn survives(is: Survives) -> &'static str {
    match is {
        Survives::PowerLoss => "power loss",
        Survives::Process => "process",
        Survives::Nothing => "nothing",
    }
}

/// The settings of topics that need a capability: each with that capability, and whether the engine has it.
fn features(is: &Introduced) -> [(&'static str, &'static str, bool); 4] {
    [
        ("chronik.durability=fsync", "CK_SURVIVES_POWER_LOSS", is.survives == Survives::PowerLoss),
        ("retention.bytes", "CK_CAP_SEGMENTS", is.segments),
        ("remote.storage.enable=true", "CK_CAP_SEGMENTS", is.segments),
        ("cleanup.policy=compact", "CK_CAP_REPLACE", is.segments && is.info.capabilities & CAP_REPLACE != 0),
    ]
}

fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Kept => "kept",
        Verdict::Broken(_) => "BROKEN",
        Verdict::NotPromised => "not promised",
        Verdict::NotChecked(_) => "not checked",
    }
}

fn as_json(Checked { subject, introduced, results, measured, .. }: &Checked) -> Value {
    let rules = results.iter().map(|(rule, verdict)| {
        let why = match verdict {
            Verdict::Broken(why) | Verdict::NotChecked(why) => Some(why),
            _ => None,
        };
        json!({
            "rule": rule.name,
            "says": rule.says,
            "verdict": word(verdict).to_lowercase(),
            "why": why,
        })
    });
    let engine = introduced.as_ref().map(|is| {
        let allows = features(is).map(|(setting, _, is_allowed)| (setting.to_owned(), Value::from(is_allowed)));
        json!({
            "name": is.info.name,
            "version": is.info.version,
            "abi": format!("{}.{}", is.info.abi_major, is.info.abi_minor),
            "survives": survives(is.survives),
            "segments": is.segments,
            "run_bytes_max": is.run_bytes_max,
            "allows": Value::Object(allows.into_iter().collect()),
        })
    });
    let bench = measured.as_ref().map(|all| {
        let one = |one: &bench::Measured| {
            json!({
                "engine": one.engine,
                "append_64k_mib_per_s": one.append_mib_per_s,
                "append_200_per_s": one.small_appends_per_s,
                "append_and_sync_per_s": one.syncs_per_s,
                "read_mib_per_s": one.read_mib_per_s,
            })
        };
        all.iter().map(one).collect::<Vec<_>>()
    });
    let kind =
        |kind: &Kind| json!({"kind": kind.name, "verdict": kind.verdict(), "rules_not_checked": kind.not_checked});
    json!({
        "file": subject.library.display().to_string(),
        "engine": engine,
        "rules": rules.collect::<Vec<_>>(),
        "kinds": kinds(results).iter().map(kind).collect::<Vec<_>>(),
        "bench": bench,
        "not_checked": NOT_CHECKED,
    })
}

fn print(Checked { subject, introduced, results, broken, measured }: &Checked) -> Result<(), Failure> {
    let out = &mut io::stdout().lock();
    writeln!(out, "{}", subject.library.display())?;
    if let Some(is) = introduced {
        let (name, version) = (printable(&is.info.name), printable(&is.info.version));
        let (major, minor) = (is.info.abi_major, is.info.abi_minor);
        writeln!(out, "{name} {version}, interface {major}.{minor}, survives: {}\n", survives(is.survives))?;
        let mut table = Table::new(&["SETTING OF A TOPIC", "ALLOWED", "NEEDS"]);
        for (setting, needs, is_allowed) in features(is) {
            table.row([&setting, &if is_allowed { "yes" } else { "no" }, &needs]);
        }
        table.print(out)?;
        writeln!(out)?;
    }
    let mut table = Table::new(&["RULE", "VERDICT", "WHAT MUST HOLD"]);
    for (rule, verdict) in results {
        table.row([&rule.number(), &word(verdict), &rule.says]);
    }
    table.print(out)?;
    for (rule, verdict) in results {
        let Verdict::Broken(why) = verdict else { continue };
        writeln!(out, "\n{} is broken: {}", rule.name, rule.says)?;
        for line in why.lines() {
            writeln!(out, "    {}", printable(line))?;
        }
    }
    if let Some(measured) = measured {
        writeln!(out)?;
        let mut table =
            Table::new(&["ENGINE", "#APPEND 64K MiB/s", "#APPEND 200 B/s", "#APPEND+SYNC/s", "#READ MiB/s"]);
        for one in measured {
            let whole = |number: f64| format!("{number:.0}");
            table.row([
                &one.engine,
                &whole(one.append_mib_per_s),
                &whole(one.small_appends_per_s),
                &whole(one.syncs_per_s),
                &whole(one.read_mib_per_s),
            ]);
        }
        table.print(out)?;
    }
    writeln!(out)?;
    let mut table = Table::new(&["KIND OF MISTAKE", "THIS CHECK", "RULES THAT DID NOT RUN"]);
    for kind in kinds(results) {
        table.row([&kind.name, &kind.verdict(), &kind.not_checked.join(" ")]);
    }
    table.print(out)?;
    writeln!(out, "\nNot checked:")?;
    for (rule, verdict) in results {
        if let Verdict::NotChecked(why) = verdict {
            writeln!(out, "  {}: {}", rule.number(), printable(why))?;
        }
    }
    for what in NOT_CHECKED {
        writeln!(out, "  {what}")?;
    }
    let kept = results.iter().filter(|(_, verdict)| *verdict == Verdict::Kept).count();
    writeln!(out, "\n{kept} rules kept, {broken} broken, {} not judged", results.len() - kept - broken)?;
    Ok(())
}
