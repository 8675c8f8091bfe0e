//! `chronik dev --secure`: the users of the cluster, and the files with which clients connect.
//!
//! All files are beside the data of the nodes. Those with passwords are for their owner only. The next start in the same
//! directory uses the same passwords.

use crate::cli::cannot;
use crate::cli::cluster::certs::write_secret;
use chronik_admin::failure::Failure;
use chronik_client::security::{self, BadSecurity, Security};
use chronik_commands::properties;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The user who may do everything.
const ADMIN: &str = "admin";
/// The user of applications.
const APP: &str = "app";
/// How the names of the topics and groups begin that applications may use.
const PREFIX: &str = "app-";
const PASSWORD_BYTES: usize = 16;
/// The file with the token of the admin endpoint, in the directory of the cluster.
pub(super) const TOKEN_FILE: &str = "admin.token";

pub(super) struct Access {
    dir: PathBuf,
    bootstrap: String,
}

impl Access {
    /// Writes the files for a cluster in this directory, before its nodes start.
    pub fn prepare(dir: &Path, bootstrap: String) -> Result<Self, Failure> {
        // Clients in other directories use these paths.
        let dir = std::path::absolute(dir).map_err(|why| Failure::failed(format!("{}: {why}", dir.display())))?;
        let access = Self { dir, bootstrap };
        if !access.first_user().exists() {
            if access.dir.join("node-1").exists() {
                return Err(Failure::usage(format!(
                    "{} has a cluster that was started without --secure and has no administrator: choose another --dir",
                    access.dir.display()
                )));
            }
            for user in [ADMIN, APP] {
                write_secret(&access.password_file(user), &random_password()?)?;
            }
            let [verifier, password] =
                [access.first_user(), access.password_file(ADMIN)].map(|path| path.display().to_string());
            let create = ["user", "create", ADMIN, "--super", "--verifier", &verifier];
            chronik(&[&create[..], &["--new-password-file", &password]].concat())?;
        }
        for user in [ADMIN, APP] {
            access.write_settings(user)?;
        }
        if !access.token_file().exists() {
            write_secret(&access.token_file(), &random_password()?)?;
        }
        Ok(access)
    }

    /// What the nodes need at the first start of the cluster, see `chronik serve --first-user`.
    pub fn first_user(&self) -> PathBuf {
        self.dir.join("admin.json")
    }

    /// With the token, a browser also shows records.
    pub fn token_file(&self) -> PathBuf {
        self.dir.join(TOKEN_FILE)
    }

    fn password_file(&self, user: &str) -> PathBuf {
        self.dir.join(format!("{user}.password"))
    }

    /// The settings for Kafka's tools, Java programs, and the commands of chronik.
    fn properties(&self, user: &str) -> PathBuf {
        self.dir.join(format!("{user}.properties"))
    }

    /// The settings for kcat and other programs with librdkafka.
    fn librdkafka(&self, user: &str) -> PathBuf {
        self.dir.join(format!("{user}.conf"))
    }

    fn write_settings(&self, user: &str) -> Result<(), Failure> {
        let file = self.password_file(user);
        let password = fs::read(&file).map_err(cannot("read the password in", &file))?;
        let password = security::password(&password, &file.display().to_string());
        let password = password.map_err(|BadSecurity(why)| Failure::failed(why))?;
        let (password, bootstrap) = (password.reveal(), &self.bootstrap);
        let ca = self.dir.join("certs").join("ca.pem").display().to_string();
        let java = format!(
            "bootstrap.servers={bootstrap}\nsecurity.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\n"
        );
        write_secret(&self.properties(user), &java)?;
        let librdkafka = format!(
            "bootstrap.servers={bootstrap}\nsecurity.protocol=sasl_ssl\nssl.ca.location={ca}\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.username={user}\nsasl.password={password}\n"
        );
        write_secret(&self.librdkafka(user), &librdkafka)
    }

    /// How the administrator connects.
    pub fn security(&self) -> Result<Security, Failure> {
        properties::read(&self.properties(ADMIN)).map_err(|BadSecurity(why)| Failure::failed(why))
    }

    /// Creates the user of applications and its rights, unless an earlier run has done so.
    pub fn create_application(&self) -> Result<(), Failure> {
        let [properties, password] =
            [self.properties(ADMIN), self.password_file(APP)].map(|path| path.display().to_string());
        let connect = ["--bootstrap", &self.bootstrap, "--command-config", &properties];
        let administer = |words: &[&str]| chronik(&[words, &connect].concat());
        if administer(&["user", "describe", APP]).is_ok() {
            return Ok(());
        }
        let rights = ["acl", "add", "--principal", APP, "--producer", "--consumer", "--prefixed"];
        let resources = ["--topic", PREFIX, "--group", PREFIX, "--transactional-id", PREFIX];
        administer(&[&rights[..], &resources].concat())?;
        // Last: if the user exists, the rights do, too.
        administer(&["user", "create", APP, "--new-password-file", &password])
    }

    /// How to log in at the console.
    pub fn console_instructions(&self) -> [String; 2] {
        let (password, ca) = (self.password_file(ADMIN), self.dir.join("certs").join("ca.pem"));
        [
            format!("log in as {ADMIN}, with the password in {}", password.display()),
            format!("browsers warn of its certificate, which is signed by {}", ca.display()),
        ]
    }

    /// How to connect, for people. `registry` and `http` are URLs of these listeners, if they are on.
    pub fn instructions(&self, registry: Option<&str>, http: Option<&str>) -> String {
        let (properties, librdkafka) = (self.properties(APP), self.librdkafka(APP));
        let (properties, librdkafka) = (properties.display(), librdkafka.display());
        let (admin, bootstrap) = (self.properties(ADMIN), &self.bootstrap);
        let lines = [
            ("chronik", format!("export CHRONIK_BOOTSTRAP={bootstrap} CHRONIK_COMMAND_CONFIG={properties}")),
            ("", format!("chronik topic create {PREFIX}hello --partitions 3")),
            ("kcat", format!("echo 'hello, world' | kcat -F {librdkafka} -P -t {PREFIX}hello")),
            ("", format!("kcat -F {librdkafka} -C -t {PREFIX}hello -e")),
            ("Java", format!("kafka-topics.sh --bootstrap-server {bootstrap} --command-config {properties} --list")),
            ("Python", "from confluent_kafka import Producer".to_owned()),
            ("", format!("producer = Producer(dict(line.strip().split('=', 1) for line in open('{librdkafka}')))")),
        ];
        let ca = self.dir.join("certs").join("ca.pem");
        // As an argument of curl, other users of the machine could see the password.
        let login = format!("echo \"user = {APP}:$(cat {})\"", self.password_file(APP).display());
        let curl = format!("{login} | curl --config - --cacert {}", ca.display());
        let schemas = registry.map(|url| ("schemas", format!("{curl} {url}/subjects")));
        let records =
            http.map(|url| ("curl", format!("{curl} --data 'hello, world' {url}/topics/{PREFIX}hello/records")));
        let lines = lines.into_iter().chain(schemas).chain(records);
        let lines: String = lines.map(|(client, line)| format!("  {client:<10}{line}\n")).collect();
        format!(
            "There are two users: {ADMIN} may do everything, {APP} may use topics and groups whose names begin with {PREFIX}\n\
             Their passwords and settings are in the same directory. To connect as {APP}, in another terminal:\n\n\
             {lines}\nJava programs can load the same .properties file. To connect as {ADMIN}: {}\n",
            admin.display()
        )
    }
}

fn random_password() -> Result<String, Failure> {
    let mut random = [0; PASSWORD_BYTES];
    getrandom::fill(&mut random).map_err(|why| Failure::failed(format!("there are no random numbers: {why}")))?;
    Ok(chronik_core::text::hex(random.iter()))
}

/// Runs a command of this program without its output.
fn chronik(words: &[&str]) -> Result<(), Failure> {
    let failed = |why: std::io::Error| Failure::failed(format!("cannot run this program again: {why}"));
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    // Variables like CHRONIK_USER may be for another cluster.
    let output = command.args(words).env_clear().stdin(Stdio::null()).output().map_err(failed)?;
    if output.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&output.stderr);
    Err(Failure::failed(why.trim().trim_start_matches("chronik: ")))
}
