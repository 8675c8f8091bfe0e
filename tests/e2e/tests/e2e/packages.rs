//! Tests of the packages in a fresh Debian system: installation, an upgrade while the broker runs, and removal.

use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::debian::{Debian, enter_read_only, succeeds};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The timeout for the start of a broker.
const TIMEOUT: Duration = Duration::from_secs(60);
const CONFIGURATION: &str = "/etc/chronik/chronik.toml";
const DATA: &str = "/var/lib/chronik";

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chronik-api/packaging").join(name)
}

/// Builds the packages with this version, once per version, and returns their directory.
fn packages(version: &str) -> PathBuf {
    static BUILT: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let output = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages").join(version);
    let mut built = BUILT.lock().expect("no build has failed");
    if built.insert(version.to_owned()) {
        let _ = fs::remove_dir_all(&output);
        build(version, &output);
    }
    output
}

fn build(version: &str, output: &Path) {
    let mut build = Command::new(source("build"));
    build.arg("--binary").arg(binary()).arg("--output").arg(output).args(["--version", version]);
    build.arg("--bench-binary").arg(chronik_kit::built::profile().join("chronik-bench"));
    succeeds(build.env("SOURCE_DATE_EPOCH", "1700000000"));
}

/// Returns the package whose file name has this ending.
fn find_package(end: &str, packages: &Path) -> PathBuf {
    let mut files = fs::read_dir(packages).expect("a directory").flatten().map(|entry| entry.path());
    files.find(|path| path.to_string_lossy().ends_with(end)).unwrap_or_else(|| panic!("no package {end}"))
}

/// Copies a package into a system and returns its path there.
fn copy_package(end: &str, version: &str, system: &Debian) -> &'static str {
    fs::copy(find_package(end, &packages(version)), system.path("/package")).expect("copied");
    "/package"
}

/// A broker with another root directory. It uses the network of the host.
struct ChrootBroker {
    process: Child,
    port: u16,
}

impl ChrootBroker {
    /// Runs `command`, which gets its addresses from the environment, until the broker is ready.
    fn start(mut command: Command) -> Self {
        let (port, admin) = (free_port(), free_port());
        command.env("CHRONIK_KAFKA__LISTEN", format!("127.0.0.1:{port}"));
        command.env("CHRONIK_ADMIN__LISTEN", format!("127.0.0.1:{admin}"));
        let process = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let mut started = Self { process, port };
        let began = Instant::now();
        while !is_ready(admin) {
            let ended = started.process.try_wait().expect("a status");
            assert!(ended.is_none() && began.elapsed() < TIMEOUT, "the broker is not ready: {ended:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
        started
    }

    fn client(&self, words: &[&str], input: &str) -> String {
        let mut client = Command::new(binary());
        client.args(words).env("CHRONIK_BOOTSTRAP", format!("127.0.0.1:{}", self.port));
        let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        client.stdin.take().expect("piped").write_all(input.as_bytes()).expect("it reads");
        let output = client.wait_with_output().expect("it ends");
        assert!(output.status.success(), "{words:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    fn produce(&self, record: &str) {
        self.client(&["produce", "orders"], record);
    }

    fn records(&self) -> String {
        self.client(&["consume", "orders", "--from-beginning", "--exit-at-end"], "")
    }

    fn stop(mut self) {
        let id = Pid::from_raw(self.process.id().cast_signed()).expect("a process");
        kill_process(id, Signal::TERM).expect("it runs");
        let status = self.process.wait().expect("it ends");
        assert!(status.success(), "{status}");
    }
}

impl Drop for ChrootBroker {
    fn drop(&mut self) {
        // Fails if the test has stopped the process.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let mut log = String::new();
        if std::thread::panicking()
            && self.process.stderr.take().is_some_and(|mut end| end.read_to_string(&mut log).is_ok())
        {
            eprintln!("the broker's log:\n{log}");
        }
    }
}

fn is_ready(admin: u16) -> bool {
    chronik_kit::broker::is_ready(&format!("127.0.0.1:{admin}"))
}

/// The command of the systemd unit, as the user of the unit.
fn service(system: &Debian) -> Command {
    let unit = system.read("/usr/lib/systemd/system/chronik.service");
    let value = |key: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(key));
        line.unwrap_or_else(|| panic!("no {key} in the unit")).to_owned()
    };
    let command = value("ExecStart=");
    let words: Vec<&str> = command.split(' ').filter(|word| *word != "$OPTIONS").collect();
    system.command(&format!("{}:{}", value("User="), value("Group=")), &words)
}

/// All files below a directory, with their contents.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory").flatten() {
        match entry.path() {
            path if path.is_dir() => found.extend(files(&path)),
            path => drop(found.insert(path.clone(), fs::read(path).expect("its bytes"))),
        }
    }
    found
}

#[test]
#[ignore = "run by tests/run"]
fn a_package_keeps_configuration_data_and_a_running_broker() {
    let Some(system) = Debian::fresh() else { return };
    let said = system.run(&["dpkg", "--install", copy_package(".deb", "0.0.1", &system)]);
    assert!(said.contains("systemctl enable --now chronik"), "the next steps: {said}");
    assert!(!system.path("/etc/systemd/system/multi-user.target.wants/chronik.service").exists(), "it is not enabled");
    assert!(
        system.run(&["dpkg-query", "--show", "--showformat=${Recommends}", "chronik"]).contains("libgssapi-krb5-2")
    );
    assert_eq!(system.access(CONFIGURATION), ("root".into(), "chronik".into(), 0o640));
    assert_eq!(system.access(DATA), ("chronik".into(), "chronik".into(), 0o750));
    assert_eq!(system.access("/var/lib/chronik-disks"), ("root".into(), "root".into(), 0o755));

    assert!(system.run(&["chronik", "bench", "--help"]).contains("Compare storage engines"));

    let mut configuration = system.read(CONFIGURATION);
    configuration.push_str("\n[groups]\nmax_groups = 77\n");
    fs::write(system.path(CONFIGURATION), &configuration).expect("written");
    let broker = ChrootBroker::start(service(&system));
    broker.produce("before the upgrade");

    let said = system.run(&["dpkg", "--install", copy_package(".deb", "0.0.2-rc.1", &system)]);
    assert!(
        said.contains("one node after the other") && said.contains("cluster health --wait"),
        "how to restart: {said}"
    );
    assert_eq!(system.run(&["dpkg-query", "--show", "--showformat=${Version}", "chronik"]), "0.0.2~rc.1");
    assert_eq!(system.read(CONFIGURATION), configuration);
    broker.produce("after the upgrade");
    broker.stop();
    let broker = ChrootBroker::start(service(&system));
    assert_eq!(broker.records(), "before the upgrade\nafter the upgrade\n");
    broker.stop();

    let data = files(&system.path(DATA));
    assert!(!data.is_empty());
    system.run(&["dpkg", "--remove", "chronik"]);
    assert!(!system.path("/usr/bin/chronik").exists());
    assert_eq!(system.read(CONFIGURATION), configuration);
    assert!(files(&system.path(DATA)) == data, "removing the package changed data");
    let said = system.run(&["dpkg", "--purge", "chronik"]);
    assert!(said.contains(DATA), "where the data is: {said}");
    assert!(!system.path("/etc/chronik").exists());
    assert!(files(&system.path(DATA)) == data, "purging the package changed data");
}

#[test]
#[ignore = "run by tests/run"]
fn the_same_executable_gives_the_same_packages() {
    let other = tempfile::tempdir().expect("a temporary directory");
    build("0.0.1", other.path());
    for end in [".deb", ".tar.gz"] {
        let [one, other] =
            [packages("0.0.1").as_path(), other.path()].map(|packages| fs::read(find_package(end, packages)));
        assert!(one.expect("a package") == other.expect("a package"), "{end} differs");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn the_archive_installs_the_same_files_and_keeps_a_configuration() {
    let Some(system) = Debian::fresh() else { return };
    system.run(&["dpkg", "--install", copy_package(".deb", "0.0.1", &system)]);
    let mut installed = files(&system.path("/usr/share"));
    installed.extend(files(&system.path("/etc/chronik")));
    system.run(&["dpkg", "--purge", "chronik"]);

    // As on a hardened server, where another user than root unpacks it.
    let archive = copy_package(".tar.gz", "0.0.1", &system);
    let unpack = format!("tar -xzf {archive} -C /opt --strip-components=1 --no-same-permissions");
    let said = system.run(&["sh", "-ec", &format!("umask 027; {unpack}; /opt/install")]);
    for (path, mode) in
        [("/usr/bin/chronik", 0o755), ("/usr/share/doc/chronik", 0o755), ("/usr/share/doc/chronik/copyright", 0o644)]
    {
        assert_eq!(system.access(path), ("root".into(), "root".into(), mode), "{path}");
    }
    assert!(said.contains("systemctl enable --now chronik"), "the next steps: {said}");
    let zsh = |path: &Path| path.components().any(|part| part.as_os_str() == "zsh");
    for (path, bytes) in installed.iter().filter(|(path, _)| !zsh(path)) {
        assert!(fs::read(path).is_ok_and(|now| now == *bytes), "{} is missing or differs", path.display());
    }
    assert_eq!(system.access(CONFIGURATION), ("root".into(), "chronik".into(), 0o640));
    fs::write(system.path(CONFIGURATION), "changed").expect("written");
    let said = system.run(&["/opt/install"]);
    assert!(said.contains("systemctl restart chronik"), "how to restart: {said}");
    assert_eq!(system.read(CONFIGURATION), "changed");
}

#[test]
#[ignore = "run by tests/run"]
fn the_image_runs_as_its_user_on_a_read_only_root() {
    const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
    let Some(system) = Debian::fresh() else { return };
    let context = packages("0.0.1").join("image");
    let recipe = fs::read_to_string(context.join("Containerfile")).expect("a Containerfile");
    let said = |key: &str| {
        // The stages of the default image are the first and the last one.
        let stages: Vec<&str> = recipe.split("\nFROM ").collect();
        let mut lines = stages[1].lines().chain(stages[stages.len() - 1].lines());
        let line = lines.find_map(|line| line.strip_prefix(key));
        line.unwrap_or_else(|| panic!("no {key} in the Containerfile")).trim().to_owned()
    };
    // The steps `COPY . /package` and `RUN` of the Containerfile.
    succeeds(Command::new("cp").arg("-r").arg(&context).arg(system.path("/package")));
    // The system has no network, so the files of this machine stand for the installed package.
    assert!(said("RUN ").contains(AUTHORITIES));
    for file in [AUTHORITIES, "/usr/share/doc/ca-certificates/copyright"] {
        succeeds(Command::new("install").arg("-D").arg(file).arg(system.path(file)));
    }
    system.run(&["/package/root", &said("RUN /package/root ")]);

    let image = system.path("/image");
    assert!(fs::read_to_string(image.join(&AUTHORITIES[1..])).is_ok_and(|all| all.contains("BEGIN CERTIFICATE")));
    for mounted in ["proc", "dev"] {
        fs::create_dir(image.join(mounted)).expect("a place to mount at");
    }
    let entry = said("ENTRYPOINT ").replace(['[', ']', '"'], "");
    let (variable, value) =
        said("ENV ").split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned())).expect("a variable");
    let command = |arguments: &[&str]| {
        let words = [&[entry.as_str()], arguments].concat();
        let mut command = enter_read_only(&image, &said("VOLUME "), &said("USER "), &words);
        command.env(&variable, &value);
        command
    };
    let broker = ChrootBroker::start(command(&[]));
    broker.produce("one");
    broker.stop();
    assert!(!files(&image.join("var/lib/chronik")).is_empty());
    let broker = ChrootBroker::start(command(&[]));
    assert_eq!(broker.records(), "one\n");
    broker.stop();

    let elsewhere = command(&["--set", "node.data_dir=/tmp/data"]).output().expect("it starts");
    let said = String::from_utf8_lossy(&elsewhere.stderr).into_owned();
    assert!(elsewhere.status.code() == Some(1) && said.contains("ReadWritePaths"), "{said}");

    // The keytab is read only after the Kerberos library has been loaded.
    let keytab = "--set=kafka.sasl.gssapi.keytab=/etc/passwd";
    let checked =
        command(&["config", "check", "--set=kafka.sasl.mechanisms=GSSAPI", keytab]).output().expect("it starts");
    let said = String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()).into_owned();
    assert!(said.contains("does not have the format of a keytab"), "{said}");
    assert!(image.join("usr/share/doc/libgssapi-krb5-2/copyright").is_file());
}

#[test]
#[ignore = "run by tests/run"]
fn systemd_accepts_the_unit_and_its_sandbox() {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "systemd-analyze is missing");
        eprintln!("NOT RUN: the unit, which systemd-analyze checks");
        return;
    }
    for name in ["chronik.service", "chronik-mirror.service"] {
        let text = fs::read_to_string(source(name)).expect("the unit");
        let home = tempfile::tempdir().expect("a temporary directory");
        let unit = home.path().join(name);
        // systemd-analyze checks that the executable exists.
        let program = fs::canonicalize(binary()).expect("the broker is built").display().to_string();
        fs::write(&unit, text.replace("/usr/bin/chronik", &program)).expect("written");
        let said = succeeds(Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&unit));
        assert!(!said.contains("chronik"), "{said}");
        // 0 is no exposure, 100 is full exposure.
        succeeds(Command::new("systemd-analyze").args(["security", "--offline=yes", "--threshold=20"]).arg(&unit));
    }
}
