//! A broker or a cluster with a console, and its visitors.

use chronik_client::Client;
use chronik_client::security::{Login, Secret, Security};
use chronik_e2e::broker::{Broker, binary, free_port};
use chronik_e2e::client::{Output, TIMEOUT, cache, run, sources};
use chronik_e2e::cluster::Cluster;
use chronik_kit::authority::{Authority, Files};
use chronik_kit::http::{Request, Response};
use chronik_kit::wait::Wait;
use rdkafka::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use tempfile::TempDir;

/// The super user.
pub const ADMIN: &str = "admin";
/// That of all users.
pub const PASSWORD: &str = "correct horse";
pub const WAIT: Wait = Wait::at_most(TIMEOUT);
/// The Kafka listener has TLS, and asks for certificates.
pub const WITH_CERTIFICATES: [&str; 5] = [
    "kafka.tls.cert={home}/console.pem",
    "kafka.tls.key={home}/console.key",
    "kafka.tls.ca={home}/ca.pem",
    "kafka.tls.client_auth=requested",
    "kafka.tls.principal_mapping_rules=RULE:.*CN=([^,]*).*/$1/",
];

/// It has authorization, a registry and an audit log, and allows changes. Only the console has TLS.
pub struct Site {
    nodes: Nodes,
    /// That of each node's console.
    ports: Vec<u16>,
    /// `console.url` of each node.
    urls: Vec<String>,
    /// It has issued `console.pem` in [`Site::home`], and is in `ca.pem`.
    pub authority: Authority,
    home: TempDir,
}

enum Nodes {
    Alone(Box<Broker>),
    Cluster(Box<Cluster>),
}

impl Site {
    /// One broker with its data in memory. `settings` replace the usual ones. One without a value removes its key. `{home}`
    /// stands for [`Site::home`].
    pub fn start(settings: &[&str]) -> Self {
        Self::with_nodes(1, &[&["storage.engine=memory"], settings].concat())
    }

    /// Three nodes.
    pub fn cluster(settings: &[&str]) -> Self {
        Self::with_nodes(3, settings)
    }

    fn with_nodes(count: usize, settings: &[&str]) -> Self {
        let home = tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory");
        let file = |name: &str| home.path().join(name).display().to_string();
        let authority = Authority::new();
        authority.write(&home.path().join("ca.pem"));
        authority.issue(home.path(), "console", &["127.0.0.1", "localhost"]);
        fs::write(file("password"), PASSWORD).expect("written");
        let verifier = file("admin.json");
        let create =
            ["user", "create", ADMIN, "--super", "--verifier", &verifier, "--new-password-file", &file("password")];
        let created = run(&[vec![binary().display().to_string()], owned(&create)].concat(), b"");
        assert!(created.ok, "{}", created.stderr);

        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let all: Vec<_> = (1..).zip(&ports).map(|(id, port)| node_settings(home.path(), id, *port, settings)).collect();
        let url = |own: &Vec<String>| own.iter().find_map(|it| it.strip_prefix("console.url=")).map(str::to_owned);
        let urls = all.iter().filter_map(url).collect();
        let nodes = if let [own] = &all[..] {
            let own: Vec<&str> = own.iter().map(String::as_str).collect();
            Nodes::Alone(Broker::with_first_user(&own, verifier.as_ref()).into())
        } else {
            Nodes::Cluster(Cluster::start_with_first_user(count, verifier.as_ref(), |id| all[id - 1].clone()).into())
        };
        Self { nodes, ports, urls, authority, home }
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// The broker of [`Site::start`].
    pub fn broker(&mut self) -> &mut Broker {
        match &mut self.nodes {
            Nodes::Alone(broker) => broker,
            Nodes::Cluster(_) => panic!("this site has a cluster"),
        }
    }

    /// The nodes of [`Site::cluster`].
    pub fn nodes(&mut self) -> &mut Cluster {
        match &mut self.nodes {
            Nodes::Cluster(cluster) => cluster,
            Nodes::Alone(_) => panic!("this site has no cluster"),
        }
    }

    pub fn bootstrap(&self) -> String {
        match &self.nodes {
            Nodes::Alone(broker) => broker.bootstrap(),
            Nodes::Cluster(cluster) => cluster.bootstrap(),
        }
    }

    pub fn admin_endpoint(&self, node: usize) -> String {
        match &self.nodes {
            Nodes::Alone(broker) => broker.admin(),
            Nodes::Cluster(cluster) => cluster.admin(node),
        }
    }

    pub fn log(&self, node: usize) -> String {
        match &self.nodes {
            Nodes::Alone(broker) => broker.log(),
            Nodes::Cluster(cluster) => cluster.log(node),
        }
    }

    /// The key of a node's admin endpoint.
    pub fn key(&self, node: usize) -> String {
        WAIT.until("the link is printed", || Some(self.log(node).split_once("#key=")?.1.get(..32)?.to_owned()))
    }

    /// `console.url` of a node.
    pub fn url(&self, node: usize) -> String {
        self.urls[node - 1].clone()
    }

    /// The port of a node's console.
    pub fn port(&self, node: usize) -> u16 {
        self.ports[node - 1]
    }

    /// The words that run a program with this user's login for commands.
    fn environment(&self, user: &str) -> Vec<String> {
        let password = format!("CHRONIK_PASSWORD_FILE={}", self.home().join("password").display());
        vec!["env".into(), format!("CHRONIK_USER={user}"), password, format!("CHRONIK_BOOTSTRAP={}", self.bootstrap())]
    }

    /// Runs `chronik WORDS` as this user.
    pub fn command(&self, user: &str, words: &[&str], input: &str) -> Output {
        run(&[self.environment(user), vec![binary().display().to_string()], owned(words)].concat(), input.as_bytes())
    }

    /// Runs a command as the super user, and returns what it prints. It must succeed.
    pub fn admin(&self, words: &[&str]) -> String {
        let output = self.command(ADMIN, words, "");
        assert!(output.ok, "chronik {words:?}: {}", output.stderr);
        output.stdout
    }

    /// Creates a user without rights.
    pub fn add_user(&self, user: &str) {
        self.admin(&[
            "user",
            "create",
            user,
            "--new-password-file",
            &self.home().join("password").display().to_string(),
        ]);
    }

    pub fn client(&self, user: &str) -> Client {
        let password = Secret::new(PASSWORD);
        let login = Login::Password { user: user.into(), password, mechanism: None, is_delegation_token: false };
        let security = Security { login: Some(login), ..Security::default() };
        Client::connect_with(&self.bootstrap(), TIMEOUT, security).expect("connected")
    }

    pub fn kafka(&self, user: &str) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.bootstrap()).set("security.protocol", "sasl_plaintext");
        config.set("sasl.mechanism", "PLAIN").set("sasl.username", user).set("sasl.password", PASSWORD);
        config
    }

    /// The events that the nodes have written so far, node by node. They are written a moment after their requests.
    pub fn audit(&self) -> Vec<Value> {
        let read = |id| fs::read_to_string(audit_file(self.home(), id)).unwrap_or_default();
        let text: String = (1..=self.ports.len()).map(|id| read(id) + "\n").collect();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// A visitor of the first node who has not logged in.
    pub fn visitor(&self) -> Visitor {
        let (ports, urls) = (self.ports.clone(), self.urls.clone());
        Visitor::new(self.home().join("ca.pem"), ports, urls)
    }

    pub fn log_in(&self, user: &str) -> Visitor {
        self.visitor().log_in(user, PASSWORD)
    }

    /// Runs a scenario of a program in `clients/node` on the first node's console.
    pub fn browse(&self, program: &str, scenario: &str) {
        let program = sources().join("node").join(program).display().to_string();
        let modules = format!("NODE_PATH={}", cache().join("node/node_modules").display());
        let binary = format!("CHRONIK_BIN={}", binary().display());
        let url = format!("{}/", self.url(1));
        let words = owned(&[&modules, &binary, "node", &program, scenario, &url, &self.bootstrap()]);
        let output = run(&[self.environment(ADMIN), words].concat(), b"");
        assert!(output.ok, "{scenario}\n{}\n{}", output.stdout, output.stderr);
    }
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

fn audit_file(home: &Path, node: usize) -> PathBuf {
    home.join(format!("audit-{node}.log"))
}

fn node_settings(home: &Path, node: usize, port: u16, further: &[&str]) -> Vec<String> {
    let usual = [
        "kafka.sasl.mechanisms=PLAIN,SCRAM-SHA-512",
        "authorization.enabled=true",
        "registry.listen=127.0.0.1:0",
        &format!("audit.file={}", audit_file(home, node).display()),
        &format!("console.listen=127.0.0.1:{port}"),
        &format!("console.url=https://127.0.0.1:{port}"),
        "console.tls.cert={home}/console.pem",
        "console.tls.key={home}/console.key",
        "console.changes=true",
    ];
    let key = |setting: &str| setting.split('=').next().map(str::to_owned);
    let kept = usual.iter().filter(|usual| further.iter().all(|setting| key(setting) != key(usual)));
    let all = kept.chain(further).filter(|setting| !setting.ends_with('='));
    all.map(|setting| setting.replace("{home}", &home.display().to_string())).collect()
}

/// It sends requests as the page does, each on a new connection.
#[derive(Clone)]
pub struct Visitor {
    /// The file with the authority of the console's certificate.
    pub ca: PathBuf,
    pub ports: Vec<u16>,
    pub urls: Vec<String>,
    pub node: usize,
    /// `NAME=VALUE`, or empty.
    pub cookie: String,
    pub certificate: Option<Files>,
}

impl Visitor {
    /// `ports` and `urls` have an entry for each node.
    pub fn new(ca: PathBuf, ports: Vec<u16>, urls: Vec<String>) -> Self {
        Self { ca, ports, urls, node: 1, cookie: String::new(), certificate: None }
    }

    /// The same visitor at another node.
    pub fn at(&self, node: usize) -> Self {
        Self { node, ..self.clone() }
    }

    pub fn try_log_in(&self, user: &str, password: &str) -> Response {
        self.post("login", &json!({ "user": user, "password": password }))
    }

    pub fn log_in(&self, user: &str, password: &str) -> Self {
        let answer = self.try_log_in(user, password);
        let cookie = answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
        Self { cookie: cookie.unwrap_or_else(|| panic!("{user} cannot log in: {answer}")).into(), ..self.clone() }
    }

    /// `what` is the address below `/page/`.
    pub fn get(&self, what: &str) -> Response {
        self.send(Request::get(&format!("/page/{what}"))).expect("the console answers")
    }

    pub fn post(&self, what: &str, body: &Value) -> Response {
        let headers = format!("origin: {}\nx-chronik-release: {}", self.urls[self.node - 1], env!("CARGO_PKG_VERSION"));
        let request = Request::new(&format!("POST /page/{what}")).headers(&headers).json(&body.to_string());
        self.send(request).expect("the console answers")
    }

    /// The data of a view. The request must succeed.
    pub fn data(&self, what: &str) -> Value {
        parsed(what, &self.get(what))
    }

    /// Makes a change. It must succeed.
    pub fn change(&self, change: &Value) -> Value {
        parsed(&change.to_string(), &self.post("change", change))
    }

    /// Adds only the cookie.
    pub fn send(&self, mut request: Request) -> io::Result<Response> {
        if !self.cookie.is_empty() {
            request = request.headers(&format!("cookie: {}", self.cookie));
        }
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.ports[self.node - 1]))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let connection = ClientConnection::new(Arc::new(self.tls()), Ipv4Addr::LOCALHOST.into());
        let mut response = request.send_over(StreamOwned::new(connection.map_err(io::Error::other)?, socket))?;
        if response.head.contains("transfer-encoding: chunked") {
            response.body = without_chunks(&response.body).ok_or(io::ErrorKind::UnexpectedEof)?;
        }
        Ok(response)
    }

    fn tls(&self) -> rustls::ClientConfig {
        let certificate = |file: &Path| CertificateDer::from_pem_file(file).expect("a certificate");
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&self.ca)).expect("an authority");
        let config = rustls::ClientConfig::builder_with_provider(chronik_tls::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .expect("it has these versions")
            .with_root_certificates(roots);
        let Some(Files { cert, key }) = &self.certificate else { return config.with_no_client_auth() };
        let key = PrivateKeyDer::from_pem_file(key).expect("a key");
        config.with_client_auth_cert(vec![certificate(cert)], key).expect("they match")
    }
}

fn parsed(what: &str, answer: &Response) -> Value {
    assert_eq!(answer.status, 200, "{what}: {answer}");
    serde_json::from_str(&answer.body).expect("JSON")
}

/// `None` if the last chunk is missing.
fn without_chunks(mut body: &str) -> Option<String> {
    let mut content = String::new();
    loop {
        let (size, rest) = body.split_once("\r\n")?;
        let size = usize::from_str_radix(size, 16).ok()?;
        if size == 0 {
            return Some(content);
        }
        content += rest.get(..size)?;
        body = rest.get(size + 2..)?;
    }
}
