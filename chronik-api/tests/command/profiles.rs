//! Profiles, and the question for a password. Each test has its own home directory.

use crate::executable::{Broker, Ran, program, run};
use rustix::termios::{LocalModes, tcgetattr};
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::os::fd::FromRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::ptr::null_mut;

/// Two brokers. One needs the login of alice, and the other takes no login.
struct Test {
    secure: String,
    open: String,
    home: tempfile::TempDir,
    _brokers: [Broker; 2],
}

impl Test {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path();
        fs::write(dir.join("password"), "hunter2\r\n").expect("written");
        run(dir, &[], "user create alice --new-password-file password --verifier alice --iterations 4096").ok();
        let secure = Broker::start_with_first_user(dir, &["kafka.sasl.mechanisms=SCRAM-SHA-512"], "alice");
        let open = Broker::start(dir, &[]);
        Self { secure: secure.address.to_string(), open: open.address.to_string(), home, _brokers: [secure, open] }
    }

    fn run(&self, line: &str) -> Ran {
        self.run_with(&[], line)
    }

    fn run_with(&self, variables: &[(&str, &str)], line: &str) -> Ran {
        let home = [("HOME", self.home.path().to_str().expect("text"))];
        run(self.home.path(), &[&home, variables].concat(), line)
    }

    /// The address of the broker that a command with these options reaches.
    #[track_caller]
    fn reached(&self, variables: &[(&str, &str)], options: &str) -> String {
        let listed = self.run_with(variables, &format!("broker list --json{options}")).ok().out;
        serde_json::from_str::<Value>(&listed).expect("JSON")[0]["address"].as_str().expect("an address").into()
    }

    fn file(&self) -> PathBuf {
        self.home.path().join(".config/chronik/profiles.toml")
    }
}

#[test]
fn the_login_of_a_profile_goes_only_to_its_addresses() {
    let test = Test::new();
    let (secure, open) = (&*test.secure, &*test.open);
    test.run(&format!("profile create prod -b {secure} --user alice --password-file password --save-password")).ok();
    test.run(&format!("profile create test --bootstrap-server PLAINTEXT://{open}")).ok();
    test.run("profile use prod").ok();
    fs::remove_file(test.home.path().join("password")).expect("the profile has the password");

    // The open broker refuses a client that tries to log in.
    let (profile, bootstrap) = (("CHRONIK_PROFILE", "prod"), ("CHRONIK_BOOTSTRAP", open));
    let login = [("CHRONIK_USER", "bob"), ("CHRONIK_PASSWORD_FILE", "alice")];
    fs::write(test.home.path().join("open"), format!("bootstrap.servers={open}")).expect("written");
    for (variables, options, expected) in [
        (&[][..], String::new(), secure),
        (&[], " --profile test".into(), open),
        (&[("CHRONIK_PROFILE", "test")], String::new(), open),
        (&[("CHRONIK_PROFILE", "test")], " --profile prod".into(), secure),
        (&[], format!(" --bootstrap {open}"), open),
        (&[profile], format!(" --bootstrap {open}"), open),
        (&[profile], " --command-config open".into(), open),
        (&[bootstrap], String::new(), open),
        (&[bootstrap], " --profile prod".into(), secure),
        (&[], format!(" --profile prod --bootstrap SASL_PLAINTEXT://{secure} --user alice"), secure),
        (&login, String::new(), secure),
        (&login, " --profile test".into(), open),
    ] {
        assert_eq!(test.reached(variables, &options), expected, "{variables:?}{options}");
    }
    test.run(&format!("topic list --profile prod -b {secure},{open}")).fails_with("is no address of profile prod");
    test.run_with(&[profile, bootstrap], "topic list").fails_with("unset one variable");
    test.run("topic list --user bob").fails_with("user bob needs a password");
    test.run("topic list --profile other").fails_with("there is no profile \"other\"");
}

#[test]
fn profiles_are_listed_replaced_and_deleted_in_a_private_file() {
    let test = Test::new();
    let create = format!("profile create prod -b {} --user alice --password-file", test.secure);
    test.run(&format!("{create} missing")).fails_with("missing is no regular file");
    let said = test.run("profile create prod -b a:1 --keytab nope");
    assert!(said.err.contains("nope is no regular file") && !said.err.contains("--save-password"), "{said:?}");
    test.run(&format!("profile create {} -b a:1", "x".repeat(65))).fails_with("1 to 64");
    test.run("profile create prod -b SSL://a:1").fails_with("needs TLS");
    test.run("profile use prod").fails_with("there is no profile");
    test.run(&format!("{create} password")).ok();
    test.run("profile use prod").ok();
    let file = test.file().display().to_string();
    // The path of the password does not depend on the directory.
    run(&std::env::temp_dir(), &[("CHRONIK_PROFILES_FILE", &file)], "topic list").ok();
    assert!(!fs::read_to_string(&file).expect("text").contains("hunter2"));

    test.run(&format!("{create} password --save-password")).fails_with("--replace");
    test.run(&format!("{create} password --save-password --replace")).ok();
    assert_eq!(fs::metadata(&file).expect("it exists").permissions().mode() & 0o777, 0o600);
    let listed: Value = test.run("profile list --json").ok().json();
    let settings = json!({ "user": "alice", "save-password": true });
    assert_eq!(listed, json!([{ "profile": "prod", "in_use": true, "bootstrap": test.secure, "settings": settings }]));
    assert!(test.run("profile list").ok().out.ends_with("--save-password --user alice\n"));

    let text = fs::read_to_string(&file).expect("text");
    fs::write(&file, text.replace("user =", "usr =")).expect("written");
    test.run("topic list").fails_with("usr");
    fs::write(&file, text.replace("user =", "# user =")).expect("written");
    test.run("topic list").fails_with("profile prod is invalid: a saved password needs --user");
    fs::write(&file, text.replace(&test.secure, "127.0.0.1:no-port")).expect("written");
    test.run("topic list").fails_with("cannot connect").fails_with("uses profile prod");
    fs::write(&file, text.replace("hunter2\"", "hunter2")).expect("written");
    assert!(!test.run("topic list").fails_with("profiles.toml: line 6").err.contains("hunter2"));
    // As an editor of Windows saves it.
    fs::write(&file, format!("\u{feff}{}", text.replace('\n', "\r\n"))).expect("written");
    assert_eq!(test.reached(&[], ""), test.secure);
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("changed");
    test.run("topic list").fails_with("chmod 600");
    test.run(&format!("topic list -b {}", test.open)).ok();
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("changed");

    test.run("profile use --none").ok();
    assert!(test.run("profile list --json").ok().out.contains(r#""in_use": false"#));
    test.run("profile use prod").ok();
    test.run("profile delete prod").ok();
    assert!(!fs::read_to_string(&file).expect("text").contains("prod"));
}

fn read_until(mut screen: &File, end: &str) -> String {
    let (mut shown, mut byte) = (String::new(), [0]);
    while !shown.ends_with(end) {
        screen.read_exact(&mut byte).expect("a byte");
        shown.push(byte[0].into());
    }
    shown
}

#[test]
fn only_a_terminal_asks_for_the_password() {
    let test = Test::new();
    let line = format!("topic list --user alice --bootstrap {}", test.secure);
    test.run(&line).fails_with("no terminal to ask for it: add --password-file");
    for (typed, code) in [("hunter2\n", 0), ("wrong\n", 1), ("hunter2\x03", 2)] {
        let (mut screen, mut terminal) = (0, 0);
        // SAFETY: the call writes two new descriptors, which nothing else owns.
        let (mut screen, terminal) = unsafe {
            assert_eq!(libc::openpty(&raw mut screen, &raw mut terminal, null_mut(), null_mut(), null_mut()), 0);
            (File::from_raw_fd(screen), File::from_raw_fd(terminal))
        };
        let copy = || terminal.try_clone().expect("a descriptor");
        let mut command = program();
        command.args(line.split(' ')).env_clear().stdin(copy()).stdout(Stdio::null()).stderr(copy());
        let mut child = command.spawn().expect("it starts");
        assert_eq!(read_until(&screen, ": "), format!("Password of alice at {}: ", test.secure));
        screen.write_all(typed.as_bytes()).expect("typed");
        assert_eq!(read_until(&screen, "\n"), "\r\n", "the password is not shown");
        assert_eq!(child.wait().expect("it ends").code(), Some(code), "{typed:?}");
        assert!(tcgetattr(&terminal).expect("a terminal").local_modes.contains(LocalModes::ECHO | LocalModes::ISIG));
    }
}
