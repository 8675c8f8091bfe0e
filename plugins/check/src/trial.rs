//! Runs all rules, each in its own process, several at a time.

use crate::contract;
use crate::platform;
use crate::rules::{Needs, Rule, rules};
use crate::slow_disk::SlowDisk;
use crate::subject::{Apart, may_mount, whole};
use crate::upgrade;
use crate::{Again, Subject};
use chronik_base::wal::{Survives, WalEngine};
use chronik_plugin_host::{CAP_REPLACE, CAP_SET_ASIDE, PluginInfo, interrupted_calls, recent_calls};
use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

/// The name of the rule that [`all`] adds if there is an earlier file.
pub const UPGRADE_RULE_NAME: &str = upgrade::RULE.name;

/// The process of a rule has its own deadline, which is shorter. This one applies if the plug-in blocks the whole
/// process.
const JUDGE_TIMEOUT: Duration = Duration::from_secs(360);
/// More processes than this would slow each other down on the disk.
const AT_A_TIME_MAX: usize = 8;
/// Maximum length of a process's output that is kept.
const WORDS_BYTES_MAX: u64 = 16 << 10;
/// The last line on standard output when a rule passes. Without it, a plug-in that exits with status 0 would seem to
/// pass.
pub const KEPT: &str = "kept\n";
/// The last line on standard output begins with this if a rule says nothing about the engine. The reason follows.
pub const SKIPPED: &str = "skipped: ";

/// The result of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Kept,
    /// The message of the process that checked the rule.
    Broken(String),
    /// The rule does not apply, since the engine does not promise this property.
    NotPromised,
    /// The rule cannot be checked here, and why.
    NotChecked(String),
}

/// The plug-in's own description.
#[derive(Clone, Debug)]
pub struct Introduced {
    pub info: PluginInfo,
    pub survives: Survives,
    pub segments: bool,
    pub run_bytes_max: usize,
}

/// The description of the plug-in, if it loads, and the result of every rule in order.
pub type Told = (Option<Introduced>, Vec<(Rule, Verdict)>);

/// Why no rule could be checked.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    #[error("this program cannot be started again to judge")]
    Judge(#[from] io::Error),
    #[error("{0}")]
    Unusable(String),
}

impl Introduced {
    /// The description in one line, to pass it between processes: fields separated by tabs, the text last.
    pub fn line(&self) -> String {
        let Self { info, survives, segments, run_bytes_max } = self;
        let survives = *survives as u8;
        let plain = |text: &str| text.replace(['\t', '\n'], " ");
        format!(
            "{survives}\t{}\t{run_bytes_max}\t{}\t{}\t{}\t{}\t{}",
            u8::from(*segments),
            info.abi_major,
            info.abi_minor,
            info.capabilities,
            plain(&info.name),
            plain(&info.version)
        )
    }

    /// Whether the engine declares the capability that a rule needs.
    fn promises(&self, needs: Needs) -> bool {
        let (sets_aside, lasts) = (self.info.capabilities & CAP_SET_ASIDE != 0, self.survives != Survives::Nothing);
        match needs {
            Needs::Nothing => true,
            Needs::PowerCut | Needs::SlowDisk | Needs::PowerLoss => self.survives == Survives::PowerLoss,
            Needs::Process | Needs::Device => lasts,
            Needs::Segments => self.segments,
            Needs::Replace => self.segments && self.info.capabilities & CAP_REPLACE != 0,
            Needs::ReplaceProcess => self.promises(Needs::Replace) && lasts,
            Needs::SetAside => sets_aside,
            Needs::SetAsideProcess => sets_aside && lasts,
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.trim_end_matches('\n').split('\t').collect();
        let [survives, segments, run_bytes_max, major, minor, capabilities, name, version] = *fields.as_slice() else {
            return None;
        };
        let is = |one: Survives| survives == (one as u8).to_string();
        Some(Self {
            info: PluginInfo {
                name: name.to_owned(),
                version: version.to_owned(),
                abi_major: major.parse().ok()?,
                abi_minor: minor.parse().ok()?,
                capabilities: capabilities.parse().ok()?,
            },
            survives: [Survives::Nothing, Survives::Process, Survives::PowerLoss].into_iter().find(|one| is(*one))?,
            segments: segments == "1",
            run_bytes_max: run_bytes_max.parse().ok()?,
        })
    }
}

/// Starts an engine in this process to read its description.
///
/// # Errors
/// As for a broker that uses the plug-in.
pub fn introduce(subject: &Subject) -> Result<Introduced, TrialError> {
    let scratch = tempfile::tempdir()?;
    let engine = subject.start(&scratch.path().join("data")).map_err(|error| TrialError::Unusable(whole(&error)))?;
    let is = engine.capabilities();
    let introduced = Introduced {
        info: engine.info().clone(),
        survives: is.survives,
        segments: is.segments,
        run_bytes_max: is.run_bytes_max,
    };
    let _what_it_leaves_is_not_needed = futures::executor::block_on(engine.close());
    Ok(introduced)
}

/// Where a process records the calls into the plug-in.
pub(crate) fn calls_file(temp_dir: &Path, process: u32) -> PathBuf {
    temp_dir.join(format!("calls-{process}"))
}

/// What the plug-in was doing when a process ended.
pub(crate) fn last_calls(temp_dir: &Path, process: u32) -> String {
    match interrupted_calls(&calls_file(temp_dir, process)).unwrap_or_default().as_slice() {
        [] => "while no call was running: look at the plug-in's own threads".to_owned(),
        calls => format!("during the call of {}", calls.join(", ")),
    }
}

/// The last calls of a process into the plug-in, as lines of a message.
pub(crate) fn recent_calls_in_words(temp_dir: &Path, process: u32) -> Vec<String> {
    let calls = recent_calls(&calls_file(temp_dir, process)).unwrap_or_default();
    let mut lines: Vec<_> = calls.iter().map(|(number, call)| format!("  {number:>5}  {call}")).collect();
    if !lines.is_empty() {
        lines.insert(
            0,
            "The last calls that change something and the last ones that read, by their numbers:".to_owned(),
        );
    }
    lines
}

/// Like [`introduce`], in a separate process, so that the plug-in cannot affect this one.
fn introduced(again: &Again) -> Result<Introduced, TrialError> {
    let ended = ended(again.command("introduce").stdin(Stdio::null()))?;
    let line = ended.and_then(|ended| Introduced::parse(&ended.said));
    line.ok_or_else(|| {
        TrialError::Unusable("the engine has started once, but does not say what it promises".to_owned())
    })
}

/// Whether the engine also starts in a private mount namespace. File ownership may look different there.
fn may_be_apart(again: &Again, apart: Apart) -> bool {
    let there = || ended(again.apart(apart, "introduce").stdin(Stdio::null())).ok().flatten();
    may_mount(apart) && there().is_some_and(|ended| ended.status.success() && Introduced::parse(&ended.said).is_some())
}

/// Runs all rules whose name begins with an entry of `only`, or all rules if it is empty. If the first rule is broken,
/// the others are not run and there is no description.
///
/// # Errors
/// If this program cannot be started again.
pub fn all(again: &Again, only: &[String]) -> Result<Told, TrialError> {
    let mut every = rules();
    every.extend(upgrade::earlier_file(again).map(|_| upgrade::RULE));
    let Some((first, rest)) = every.split_first() else { return Ok((None, Vec::new())) };
    let loads = judged(again, first, None)?;
    if loads != Verdict::Kept {
        return Ok((None, vec![(*first, loads)]));
    }
    let introduced = introduced(again)?;
    let is_chosen = |rule: &&Rule| {
        only.is_empty()
            || rule.name == upgrade::RULE.name
            || only.iter().any(|prefix| rule.name.starts_with(prefix.as_str()))
    };
    let next = AtomicUsize::new(0);
    let verdicts: Vec<_> = rest.iter().filter(is_chosen).map(|rule| (*rule, OnceLock::new())).collect();
    let disk: OnceLock<Result<SlowDisk, String>> = OnceLock::new();
    let at_a_time = thread::available_parallelism().map_or(2, usize::from).min(AT_A_TIME_MAX);
    thread::scope(|scope| {
        for _ in 0..at_a_time {
            scope.spawn(|| {
                while let Some((rule, slot)) = verdicts.get(next.fetch_add(1, Ordering::Relaxed)) {
                    slot.get_or_init(|| match rule.needs {
                        needs if !introduced.promises(needs) => Ok(Verdict::NotPromised),
                        needs if let Some(why) = platform::lacks(needs) => Ok(Verdict::NotChecked(why.to_owned())),
                        Needs::SlowDisk => match disk.get_or_init(SlowDisk::build) {
                            Ok(disk) => judged(again, rule, Some(disk)),
                            Err(why) => Ok(Verdict::NotChecked(why.clone())),
                        },
                        needs => match apart(needs).filter(|apart| !may_be_apart(again, *apart)) {
                            Some(apart) => Ok(Verdict::NotChecked(apart.is_missing().to_owned())),
                            None => judged(again, rule, None),
                        },
                    });
                }
            });
        }
    });
    let mut results = vec![(*first, loads)];
    for (rule, slot) in verdicts {
        results.extend(slot.into_inner().transpose()?.map(|verdict| (rule, verdict)));
    }
    Ok((Some(introduced), results))
}

/// The kind of device that a rule needs.
fn apart(needs: Needs) -> Option<Apart> {
    match needs {
        Needs::Device => Some(Apart::Memory),
        Needs::PowerCut => Some(Apart::Disk),
        _ => None,
    }
}

/// Checks one rule in a separate process. A broken one is explained with the header's sentences.
fn judged(again: &Again, rule: &Rule, disk: Option<&SlowDisk>) -> Result<Verdict, TrialError> {
    Ok(match verdict(again, rule, disk)? {
        Verdict::Broken(why) => Verdict::Broken([vec![why], contract::quotes(rule.number())].concat().join("\n")),
        verdict => verdict,
    })
}

/// Makes the C library overwrite freed memory, so that a plug-in that still uses it returns wrong data or crashes.
fn overwrite_freed_memory(command: &mut Command) {
    // Small blocks are not overwritten while a thread caches them.
    let glibc = ("GLIBC_TUNABLES", "glibc.malloc.perturb=165:glibc.malloc.tcache_count=0");
    let macos = ("MallocScribble", "1");
    command.envs([glibc, macos].into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
}

fn verdict(again: &Again, rule: &Rule, disk: Option<&SlowDisk>) -> Result<Verdict, TrialError> {
    let part = format!("rule {}", rule.name);
    let mut command = apart(rule.needs).map_or_else(|| again.command(&part), |apart| again.apart(apart, &part));
    if let Some(disk) = disk {
        disk.put_under(&mut command);
    }
    // These rules start hundreds of engines or use much memory, so this would slow them down.
    if !rule.name.starts_with(['n', 'k', 'd']) {
        overwrite_freed_memory(&mut command);
    }
    let Some(Ended { status, said, words, calls, recent_calls }) = ended(command.stdin(Stdio::null()))? else {
        return Ok(Verdict::Broken(format!("the process has not ended within {JUDGE_TIMEOUT:?}, and was killed")));
    };
    if status.success() && said.ends_with(KEPT) {
        return Ok(Verdict::Kept);
    }
    if let Some(why) = said.lines().last().and_then(|line| line.strip_prefix(SKIPPED)).filter(|_| status.success()) {
        return Ok(Verdict::NotChecked(why.to_owned()));
    }
    let sentence = format!("broken: {}", rule.says);
    let mut words: Vec<_> = words
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty() && *line != sentence)
        .map(str::to_owned)
        .collect();
    match status.signal() {
        Some(signal) => words.push(format!("the process was ended by signal {signal} {calls}")),
        None if status.success() => words.push(format!("the plug-in has ended the process {calls}")),
        None => {}
    }
    words.dedup();
    words.extend(recent_calls);
    Ok(Verdict::Broken(words.join("\n")))
}

/// The output of a process.
struct Ended {
    status: ExitStatus,
    said: String,
    words: String,
    /// See [`last_calls`].
    calls: String,
    /// See [`recent_calls_in_words`].
    recent_calls: Vec<String>,
}

/// Runs a command until it ends and returns its output, or `None` if it had to be killed. Then deletes its temporary
/// files, including those that the process could not delete or that its plug-in still wrote to.
fn ended(command: &mut Command) -> io::Result<Option<Ended>> {
    let scratch = tempfile::tempdir()?;
    let mut child = command.env("TMPDIR", scratch.path()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let (said, heard) = channel();
    let listen = |pipe: Option<Box<dyn Read + Send>>| {
        let said = said.clone();
        thread::spawn(move || {
            let mut all = Vec::new();
            if let Some(mut pipe) = pipe {
                let _what_came_counts = pipe.by_ref().take(WORDS_BYTES_MAX).read_to_end(&mut all);
                // The rest of the output is discarded, but must be read so that the process does not block.
                let _nobody_reads = io::copy(&mut pipe, &mut io::sink());
            }
            let _ended = said.send(());
            String::from_utf8_lossy(&all).into_owned()
        })
    };
    let out = listen(child.stdout.take().map(|pipe| Box::new(pipe) as _));
    let err = listen(child.stderr.take().map(|pipe| Box::new(pipe) as _));
    // The process has ended when both pipes are closed. If processes forked by the plug-in hold them open, the deadline
    // applies.
    for _ in 0..2 {
        if heard.recv_timeout(JUDGE_TIMEOUT).is_err() {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
    }
    let status = child.wait()?;
    let text = |listener: thread::JoinHandle<String>| listener.join().unwrap_or_default();
    let calls = last_calls(scratch.path(), child.id());
    let recent_calls = recent_calls_in_words(scratch.path(), child.id());
    Ok(Some(Ended { status, said: text(out), words: text(err), calls, recent_calls }))
}
