//! Tests of the package files besides the executable: the configurations are valid, and completions and manual pages
//! exist.

use crate::executable::{PROGRAM, Run, program};
use chronik_api::config::{self, Config, Sources};
use std::fs;
use std::path::Path;
use std::process::Command;

fn packaging(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(file)).expect(file)
}

fn loaded(text: &str) -> Config {
    match config::load_text("chronik.toml", text, &Sources::default()) {
        Ok(loaded) => loaded.config,
        Err(why) => panic!("{why}\n{text}"),
    }
}

#[test]
fn configurations_are_valid_with_and_without_their_examples() {
    let data = Path::new("/var/lib/chronik");
    assert_eq!(loaded(&packaging("image/chronik.toml")).node.data_dir, data);
    assert_eq!(loaded(&packaging("image/dev/chronik.toml")).storage.engine, config::Engine::Memory);
    let shipped = packaging("chronik.toml");
    let config = loaded(&shipped);
    assert!(config.node.data_dir == data && !config.is_cluster());
    // Examples have no space after the "#".
    let example = |line: &str| {
        line.strip_prefix('#').filter(|rest| !rest.is_empty() && !rest.starts_with(' ')).map(str::to_owned)
    };
    let lines: Vec<String> = shipped.lines().map(|line| example(line).unwrap_or_else(|| line.to_owned())).collect();
    assert!(loaded(&lines.join("\n")).is_cluster());
}

#[test]
fn bash_completes_commands() {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(chronik top); COMP_CWORD=1; _chronik chronik top chronik; echo "${COMPREPLY[@]}""#;
    let ran = Command::new("bash").args(["-c", script, PROGRAM]).run();
    assert_eq!(ran.out, "topic\n", "{ran:?}");
}

#[test]
fn each_command_has_a_manual_page() {
    let directory = tempfile::tempdir().expect("a directory");
    let manual = |to: &Path| program().arg("manual").arg(to).run();
    manual(directory.path()).ok();
    let page = |name: &str| fs::read_to_string(directory.path().join(name)).ok();
    assert!(page("chronik-topic-create.1").is_some_and(|page| page.contains("partitions")));
    assert!(page("chronik.1").is_some_and(|page| page.contains("chronik\\-serve(1)")));
    assert_eq!(page("chronik-manual.1"), None);
    manual(&directory.path().join("missing")).exits(1).fails_with("missing: ");
}

#[test]
fn the_links_of_the_packaged_manual_work() {
    let directory = tempfile::tempdir().expect("a directory");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/manual");
    assert!(Command::new(script).arg(directory.path()).status().expect("it runs").success());
    assert_eq!(chronik_kit::manual::broken_links(directory.path()), [""; 0]);
    let page = |name: &str| fs::read_to_string(directory.path().join(name)).expect(name);
    assert!(page("securing.md").contains("](transports.md#switch-tls-on)"));
    assert!(page("storage.md").contains("](plugins.md)") && page("plugins.md").contains("](chronik_plugin.h)"));
    assert!(page("plugins.md").contains("simulator (`tests/sim/README.md` in the source)"));
    for name in ["alerts.yml", "dashboard.json", "service-monitor.yml"] {
        assert_eq!(page(name), packaging(&format!("helm/files/{name}")));
        assert!(page("monitoring.md").contains(&format!("]({name})")), "{name}");
    }
    assert!(page("README.md").contains("](manual.md)") && page("manual.md").starts_with("# The manual"));
    // Released packages and their configuration files name these.
    assert!(page("operations.md").starts_with("# Operations") && page("cluster.md").starts_with("# Clusters"));
}

/// The executable overrides the build options of the allocator and its environment variables.
#[test]
#[cfg(target_os = "linux")]
fn the_allocator_keeps_only_used_memory() {
    let said =
        program().arg("--version").env("MIMALLOC_VERBOSE", "1").env("MIMALLOC_ARENA_EAGER_COMMIT", "2").run().err;
    assert!(said.contains("option 'arena_eager_commit': 0"), "{said}");
    assert!(said.contains("option 'allow_thp': 1"), "{said}");
}

#[test]
fn the_executable_and_the_chart_have_the_version_of_the_workspace() {
    let version = env!("CARGO_PKG_VERSION");
    let said = program().arg("--version").run().text().out;
    let rest = said.trim_end().strip_prefix(&format!("chronik {version}")).expect("it begins with the release");
    let commit = rest.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')'));
    assert!(rest.is_empty() || commit.is_some_and(|commit| u64::from_str_radix(commit, 16).is_ok()), "{said}");
    let chart = include_str!("../../packaging/helm/Chart.yaml");
    assert!(chart.contains(&format!("\nversion: {version}\nappVersion: {version}\n")), "{chart}");
}

#[test]
#[cfg(target_os = "linux")]
fn each_linked_crate_has_a_licence_text() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging/licences");
    let texts = Command::new(&script).run().ok().out;
    assert!(texts.lines().any(|line| line.starts_with("==== ") && line.split(' ').any(|name| name == "tonic-prost")));
}

#[test]
fn the_service_continues_if_the_process_of_a_plug_in_is_killed_for_its_memory() {
    assert!(packaging("chronik.service").lines().any(|line| line == "OOMPolicy=continue"));
}

#[test]
fn the_service_waits_for_further_disks_and_does_not_require_them() {
    let unit = packaging("chronik.service");
    let has = |start: &str, part: &str| unit.lines().any(|line| line.starts_with(start) && line.contains(part));
    assert!(has("ExecStart=", " --wait-for-disks ") && has("ReadWritePaths=", "=-/var/lib/chronik-disks"));
    assert!(!has("Requires", ""));
    // A path on a failed disk would prevent the start, even with the prefix `-`.
    assert!(!has("ReadWritePaths=", "chronik-disks/"));
}

#[test]
fn a_missing_benchmark_program_is_installed_from_its_package() {
    // The program may be beside the original. A link is on the same file system there.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let alone = directory.path().join("chronik");
    fs::hard_link(PROGRAM, &alone).expect("linked");
    let said = Command::new(alone).arg("bench").env("PATH", directory.path()).run().err;
    let (_, path) = said.trim_end().split_once("cargo install --locked --path ").expect("a command");
    let manifest = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path).join("Cargo.toml"));
    assert!(manifest.expect("a package").contains("name = \"chronik-bench\""));
}
