//! Tests of `chronik plugin new` and `check`: new projects pass all rules, and each kind of faulty plug-in fails a rule
//! of the matching class.

mod go;
mod mutants;

use crate::executable::{Ran, Run, optimised};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Mutex, PoisonError};
use tempfile::TempDir;

/// The tests run one at a time, since each check starts as many processes as there are processors.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The rules that this build cannot check completely.
const UNCHECKED: &[&str] = if cfg!(all(target_os = "linux", not(feature = "portable"))) {
    &[]
} else {
    &["p04", "p05", "p06", "k06", "k08", "k09", "d05", "d07", "d08", "d09", "d11", "d13"]
};

fn scratch() -> TempDir {
    tempfile::tempdir().expect("a directory for temporary files is there")
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Compiles a C source file together with the example's files.
fn compile(file: &Path, into: &Path) {
    let compiled = Command::new("cc")
        .args(["-std=c23", "-O1", "-w", "-fPIC", "-shared", "-pthread", "-I"])
        .arg(file.parent().expect("in a directory"))
        .arg("-I")
        .arg(source("plugins/abi/include"))
        .arg("-I")
        .arg(source("plugins/examples/plain-c"))
        .arg(file)
        .arg("-o")
        .arg(into)
        .status();
    assert!(compiled.is_ok_and(|status| status.success()), "a C compiler named cc builds {}", file.display());
}

/// Builds the project `mine`. Cargo sets CFLAGS for the broker, which would replace the project's optimisation.
fn make(scratch: &Path) {
    Command::new("make").args(["-C", "mine"]).env_remove("CFLAGS").current_dir(scratch).run().ok();
}

/// Runs the check. Returns the exit code and the JSON output.
fn check(library: &Path, options: &str, rules: &[&str]) -> (Option<i32>, Value) {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let mut command = Command::new(optimised());
    command.args(["plugin", "check", "--json", "--no-bench", "--engine-options", options]).arg(library);
    command.args(rules.iter().flat_map(|rule| ["--rule", rule]));
    let ran = command.run();
    (ran.code, ran.json())
}

/// The rules with this verdict, and the reasons.
fn with_verdict(reported: &Value, verdict: &str) -> Vec<(String, String)> {
    let rules = reported["rules"].as_array().cloned().unwrap_or_default();
    let wanted = rules.iter().filter(|rule| rule["verdict"] == verdict);
    wanted.map(|rule| (rule["rule"].as_str().unwrap_or("").into(), rule["why"].as_str().unwrap_or("").into())).collect()
}

/// The settings of topics that the engine allows.
fn allowed(reported: &Value) -> Vec<&str> {
    let all = reported["engine"]["allows"].as_object().expect("an object");
    let mut allowed: Vec<_> = all.iter().filter(|(_, is)| **is == true).map(|(setting, _)| setting.as_str()).collect();
    allowed.sort_unstable();
    allowed
}

static WRONG: LazyLock<(TempDir, PathBuf)> = LazyLock::new(|| {
    let scratch = scratch();
    let library = scratch.path().join("kit.so");
    compile(&source("plugins/check/tests/wrong/kit.c"), &library);
    (scratch, library)
});

#[test]
fn a_project_begun_in_c_builds_and_passes_all_rules() {
    let scratch = scratch();
    let chronik = |arguments: &[&str]| {
        let ran = Command::new(optimised()).args(arguments).current_dir(scratch.path()).run();
        (ran.code, ran.err)
    };
    assert_eq!(chronik(&["plugin", "new", "mine"]), (Some(0), String::new()));
    make(scratch.path());
    let (code, reported) = check(&scratch.path().join("mine/mine.so"), "{}", &[]);
    assert_eq!(with_verdict(&reported, "broken"), []);
    assert_eq!(code, Some(0));
    assert_eq!(reported["engine"]["name"], "mine");
    assert_eq!(allowed(&reported), ["chronik.durability=fsync"]);
    assert!(with_verdict(&reported, "kept").len() + UNCHECKED.len() > 65, "{reported:#}");
    assert!(reported["not_checked"].as_array().is_some_and(|not| !not.is_empty()));

    let (code, words) = chronik(&["plugin", "new", "mine"]);
    assert!(code == Some(1) && words.contains("cannot make mine"), "existing files are not overwritten: {words}");
    let (code, words) = chronik(&["plugin", "new", "../mine"]);
    assert!(code == Some(2) && words.contains("no name for an engine"), "{words}");
    let (code, words) = chronik(&["plugin", "new", "other", "--lang", "rust"]);
    assert!(code == Some(2) && words.contains("--sdk"), "{words}");
}

/// Builds the library and all its dependencies, which takes minutes.
#[test]
#[ignore = "builds a separate project with optimizations"]
fn a_project_begun_in_rust_builds_and_passes_all_rules() {
    let scratch = scratch();
    let sdk = source("plugins/sdk");
    let mut new = Command::new(optimised());
    new.args(["plugin", "new", "mine", "--lang", "rust", "--sdk"]).arg(&sdk).current_dir(scratch.path()).run().ok();
    // The versions that the workspace is tested with, not those of the day.
    fs::copy(source("Cargo.lock"), scratch.path().join("mine/Cargo.lock")).expect("the workspace is locked");
    make(scratch.path());
    let (code, reported) = check(&scratch.path().join("mine/mine.so"), "{}", &[]);
    assert_eq!(with_verdict(&reported, "broken"), []);
    assert_eq!((code, &reported["engine"]["name"]), (Some(0), &Value::from("mine")));
    let kept = with_verdict(&reported, "kept");
    assert!(
        kept.len() + UNCHECKED.len() > 50 && kept.iter().any(|(rule, _)| rule == "g01_replace"),
        "it can compact: {reported:#}"
    );
}

/// The library of a Rust example, from the same build as the broker.
fn example(name: &str) -> PathBuf {
    chronik_kit::built::plugin_beside(&optimised(), name)
}

/// An embedded database should handle killed processes, damaged files and failed writes.
#[test]
fn the_engine_with_an_embedded_database_passes_all_rules() {
    let (code, reported) = check(&example("fjall"), "{\"cache_bytes\": 1048576}", &[]);
    assert_eq!(with_verdict(&reported, "broken"), []);
    assert_eq!((code, &reported["engine"]["survives"]), (Some(0), &Value::from("power loss")));
}

#[test]
fn the_built_in_engine_passes_all_rules_as_a_plugin() {
    let (code, reported) = check(&example("segment"), "{}", &[]);
    assert_eq!(allowed(&reported)[1..], ["cleanup.policy=compact", "remote.storage.enable=true", "retention.bytes"]);
    assert_eq!(with_verdict(&reported, "broken"), []);
    assert_eq!((code, &reported["engine"]["survives"]), (Some(0), &Value::from("power loss")));
}

#[test]
fn each_faulty_plugin_fails_a_rule_of_the_matching_class() {
    for (fault, rule, words) in [
        ("needs its own sizes", "p02_newer_host", "did not start"),
        ("needs a newer host", "p10_older_host", "did not start"),
        ("reads into one buffer", "p03_buffers_stay", ""),
        ("takes signals", "p04_signals", "lets signals through"),
        ("changes directory", "p05_process", "the working directory"),
        ("changes the umask", "p05_process", "the umask"),
        ("changes the locale", "p05_process", "the locale"),
        ("handles signals", "p05_process", "signals that are caught"),
        ("lets SIGPIPE end the process", "p05_process", "signals that are ignored"),
        ("forks", "p05_process", "child processes"),
        ("forgets reads when many wait", "p08_cancelled", "have ended"),
        ("waits in calls", "p09_returns_soon", "\"sync\""),
        ("leaks files", "p06_leaks", "more open files"),
        ("never releases", "p06_leaks", "appends whose bytes it has kept"),
        ("one engine only", "p07_engines_apart", ""),
        ("deletes nothing", "e06_delete_is_for_good", ""),
        ("sets nothing aside", "e12_set_aside", ""),
        ("forgets what was set aside", "k05_killed_setting_aside", "acknowledged was"),
        ("throws away what it sets aside", "d04_damaged_set_aside", "runs are gone that its files had still held"),
        ("opens what it sets aside", "d04_damaged_set_aside", "what is left is not set aside"),
        ("tells a wrong end", "a04_out_of_order", ""),
        ("reads from the start", "r06_from_every_offset", ""),
        ("keeps the suffix", "c01_truncate_suffix", ""),
        ("forgets on opening", "s01_reopen", ""),
        ("syncs nothing", "t05_sync_writes", "was asked to sync"),
        ("sets values later", "k03_killed_values", "acknowledged was"),
        ("crashes", "a03_completes_when_written", "signal 11 during the call of append"),
        ("crashes", "k01_killed_appending", "signal 11 during the call of append"),
        ("forgets on opening", "s03_reopen_engine", ""),
        ("forgets on opening", "s04_killed", ""),
        ("forgets on opening", "k01_killed_appending", "acknowledged was"),
        ("keeps the suffix", "k02_killed_changing", ""),
        ("deletes nothing", "k04_killed_creating", ""),
        ("leaves to the kernel", "k06_power_cut", "acknowledged was"),
        ("ignores failed writes", "d03_failed_writes", "could not grow any more"),
        ("ignores failed writes", "d05_full_device", "device"),
        ("takes a full device for a failure", "d07_says_full", "return CK_FULL"),
        ("tries a failed sync again", "d08_failed_sync", "but the call of `sync` returns CK_OK"),
        ("syncs in the call", "d09_slow_disk", "\"sync\""),
        ("syncs in every append", "d09_slow_disk", "\"append\""),
        ("completes appends after a sync", "d09_slow_disk", "complete an append when it is written"),
        ("loses runs between files", "d10_file_borders", "reading the run with offset"),
    ] {
        let (code, reported) = check(&WRONG.1, &format!("{{\"fault\": \"{fault}\"}}"), &[rule]);
        if UNCHECKED.contains(&&rule[..3]) {
            assert!(with_verdict(&reported, "kept").iter().all(|(name, _)| name != rule), "{fault}: {reported:#}");
            continue;
        }
        let broken = with_verdict(&reported, "broken");
        let noticed = matches!(broken.as_slice(), [(name, why)] if name == rule && why.contains(words));
        assert!(noticed && code == Some(1), "{rule} does not notice an engine that {fault}: {reported:#}");
    }
    let (code, reported) = check(&WRONG.1, "{\"fault\": \"ends the process\"}", &[]);
    let broken = with_verdict(&reported, "broken");
    assert!(
        code == Some(1)
            && matches!(broken.as_slice(), [(name, why)] if name == "p01_loads" && why.contains("has ended the process"))
    );
}

#[test]
fn wrong_repairs_are_detected_by_the_rules_about_damage() {
    let scratch = scratch();
    let right = fs::read_to_string(source("plugins/examples/plain-c/plain.c")).expect("the example is there");
    let build = |name: &str, changes: &[(&str, &str)]| {
        let mut text = right.clone();
        for (from, to) in changes {
            assert_eq!(right.matches(from).count(), 1, "the example has changed: {from}");
            text = text.replace(from, to);
        }
        let file = scratch.path().join(name);
        fs::write(&file, text).expect("written");
        let library = file.with_extension("so");
        compile(&file, &library);
        library
    };
    let broken_alone = |library: &Path, rule: &str, words: &str| {
        let (code, reported) = check(library, "{}", &[rule]);
        let broken = with_verdict(&reported, "broken");
        let noticed = matches!(broken.as_slice(), [(name, why)] if name == rule && why.contains(words));
        assert!(noticed && code == Some(1), "{reported:#}");
    };
    let no_sums = ("return ~crc;", "(void)at; return 0;");
    broken_alone(&build("sums.c", &[no_sums]), "d02_flipped_bytes", "changed in one bit");
    // Truncated runs are filled up with zeros.
    let fills_up = (
        "if (got < (ssize_t)head->len) return got < 0 ? -1 : 0;",
        "if (got < (ssize_t)head->len && ftruncate(fd, (off_t)(at + sizeof *head + head->len))) return -1;",
    );
    let accepts = ("int was_synced = at < log->synced_at;", "int was_synced = 0;");
    broken_alone(&build("fills.c", &[no_sums, fills_up, accepts]), "d01_cut_files", "cut off");
    // Everything behind damage is removed, as after an interrupted write.
    let removes = ("was_synced = synced_past(log, at, &bytes);", "was_synced = 0;");
    broken_alone(&build("removes.c", &[removes]), "d06_damage_before_synced", "no call reports the damage");
}

#[test]
fn a_broken_rule_names_its_values_its_calls_and_the_sentence_of_the_header() {
    let (_, reported) = check(&WRONG.1, "{\"fault\": \"tells a wrong end\"}", &["a04"]);
    let broken = with_verdict(&reported, "broken");
    let [(_, why)] = broken.as_slice() else { panic!("{reported:#}") };
    let header = fs::read_to_string(source("plugins/abi/include/chronik_plugin.h")).expect("the header is there");
    let line = 1 + header.lines().position(|line| line.contains("Refuses with CK_OUT_OF_ORDER")).expect("it says so");
    for part in [
        "append: expected CK_OUT_OF_ORDER, offset=5, found CK_OUT_OF_ORDER, offset=6\n",
        "log_open(log 1, CK_OPEN_CREATE_IF_MISSING, segment_bytes=4096) = CK_OK\n",
        "append(log 1, base=0, next_offset=5, epoch=0, max_timestamp=0, bytes=10) = CK_OK, offset=5\n",
        "append(log 1, base=0, next_offset=9, epoch=0, max_timestamp=0, bytes=10) = CK_OUT_OF_ORDER, offset=6\n",
        &format!("chronik_plugin.h:{line}: Refuses with CK_OUT_OF_ORDER if base < end"),
    ] {
        assert!(why.contains(part), "{part:?} is not said:\n{why}");
    }
    assert!(!why.contains("engine_close"), "calls after the wrong result are left out:\n{why}");
    let kind = reported["kinds"].as_array().and_then(|all| all.iter().find(|kind| kind["kind"] == "omitted syncs"));
    let expected =
        serde_json::json!({"kind": "omitted syncs", "verdict": "not checked", "rules_not_checked": ["k06", "k09"]});
    assert_eq!(kind, Some(&expected));

    let (_, reported) = check(&WRONG.1, "{\"fault\": \"crashes\"}", &["a03"]);
    // Rust's handler for stack overflows may ignore the first signal, so any append may be the last one.
    let crashed = "epoch=0, max_timestamp=0, bytes=50) has not returned";
    assert!(with_verdict(&reported, "broken").iter().any(|(_, why)| why.contains(crashed)), "{reported:#}");
}

#[test]
fn invalid_libraries_are_reported_without_further_checks() {
    let scratch = scratch();
    let file = scratch.path().join("text.so");
    fs::write(&file, "no library").expect("written");
    let (code, reported) = check(&file, "{}", &[]);
    let broken = with_verdict(&reported, "broken");
    assert!(
        matches!(broken.as_slice(), [(name, why)] if name == "p01_loads" && why.contains("is not a shared library"))
    );
    assert_eq!((code, reported["rules"].as_array().map(Vec::len)), (Some(1), Some(1)));
}

/// The commands in the guide's section for C, in order.
fn guide() -> String {
    let text = fs::read_to_string(source("plugins/README.md")).expect("the guide is there");
    let from = text.find("## From nothing to a checked engine").expect("the guide has its section");
    let section = &text[from..];
    let section = &section[..section.find("\n## ").expect("another section follows")];
    let blocks: Vec<_> = section.split("```sh\n").skip(1).filter_map(|rest| rest.split_once("```")).collect();
    assert!(blocks.len() >= 4, "the guide has its commands");
    blocks.into_iter().map(|(commands, _)| commands).collect()
}

#[test]
fn the_commands_of_the_guide_work() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let scratch = scratch();
    // Use free ports instead of the default ones, which may be in use.
    let free = || format!("127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port"));
    let (kafka, admin) = (free(), free());
    let beside = optimised().parent().expect("in a directory").to_owned();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths([beside].into_iter().chain(std::env::split_paths(&path))).expect("a path");
    // The broker must be stopped even if a command fails.
    let script = format!("trap 'kill $! 2>/dev/null || :' EXIT\n{}", guide());
    let Ran { out: message, err: words, .. } = Command::new("timeout")
        .args(["240", "sh", "-e", "-c", &script])
        .current_dir(scratch.path())
        .env("PATH", path)
        .env_remove("CFLAGS")
        .env("CHRONIK_KAFKA__LISTEN", &kafka)
        .env("CHRONIK_ADMIN__LISTEN", &admin)
        .env("CHRONIK_BOOTSTRAP", &kafka)
        .run()
        .ok();
    for part in [
        "mine/ holds an engine that works",
        "rules kept, 0 broken",
        "d02_flipped_bytes is broken",
        "the check has found the bug",
        "plugin mine 1.0.0",
        "\nhello, world\n",
        "chronik.storage.survives = power-loss",
    ] {
        assert!(message.contains(part), "{part:?} is not said: {message}\n{words}");
    }
}
