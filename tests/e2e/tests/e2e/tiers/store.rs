//! The object stores of the tests: SeaweedFS and MinIO as S3 servers, Azurite as Azure Blob Storage, and a directory.

use super::proxy::Proxy;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_core::remote::store::RemoteStore;
use chronik_e2e::broker::free_port;
use chronik_e2e::client::{self, TIMEOUT};
use chronik_kit::http::Request;
use chronik_kit::wait::Wait;
use chronik_storage_remote::{Credentials, Options};
use futures::executor::block_on;
use ring::hmac;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const AZURE_ACCOUNT: &str = "testaccount";
/// "test-key-of-azurite" in Base64.
const AZURE_KEY: &str = "dGVzdC1rZXktb2YtYXp1cml0ZQ==";

/// Kills a process when it is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The files below a directory, at any depth.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Removes the files below a directory from the page cache.
pub fn evict(directory: &Path) {
    for file in files(directory).iter().flat_map(fs::File::open) {
        file.sync_data().expect("synced");
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).expect("accepted");
    }
}

/// Lets all threads of a process run only on these processors.
fn confine(process: u32, processors: &[usize]) {
    let mut set = CpuSet::new();
    processors.iter().for_each(|processor| set.set(*processor));
    for thread in fs::read_dir(format!("/proc/{process}/task")).expect("it runs").flatten() {
        let id = thread.file_name().to_string_lossy().parse().expect("a number");
        let outcome = sched_setaffinity(Pid::from_raw(id), &set);
        assert!(matches!(outcome, Ok(()) | Err(Errno::SRCH)), "{outcome:?}");
    }
}

/// Starts a server in this directory. Its errors go to the file `log` there.
fn serve(command: &mut Command, home: &Path) -> Process {
    command.current_dir(home).stdout(Stdio::null()).stderr(fs::File::create(home.join("log")).expect("a file"));
    Process(command.spawn().expect("./tests/run has installed the server"))
}

/// The request that creates the container `bucket`, signed with the account's key.
fn create_container() -> Request {
    // Azurite does not compare the date with its clock.
    let headers = ["x-ms-date:Thu, 01 Jan 2026 00:00:00 GMT", "x-ms-version:2025-01-05"];
    // The eleven standard headers are empty. The account is named twice, because the path begins with it.
    let resource = format!("/{AZURE_ACCOUNT}/{AZURE_ACCOUNT}/bucket\nrestype:container");
    let signed = format!("PUT\n{}{}\n{resource}", "\n".repeat(11), headers.join("\n"));
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(AZURE_KEY).expect("Base64"));
    let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
    let lines = format!("{}\nauthorization: SharedKey {AZURE_ACCOUNT}:{signature}", headers.join("\n"));
    Request::new(&format!("PUT /{AZURE_ACCOUNT}/bucket?restype=container")).headers(&lines).body("")
}

pub struct Store {
    server: Option<Process>,
    home: TempDir,
    /// The client that brokers use.
    pub client: Arc<dyn RemoteStore>,
    /// Their configuration.
    pub settings: Vec<String>,
}

impl Store {
    pub fn directory() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        fs::create_dir(home.path().join("volume")).expect("created");
        std::os::unix::fs::symlink("volume", home.path().join("store")).expect("linked");
        Self::new(format!("file://{}/store", home.path().display()), None, None, home)
    }

    /// `None` if this machine lacks the server.
    pub fn s3() -> Option<Self> {
        if client::is_missing("seaweedfs") {
            return None;
        }
        let (home, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let user = json!({ "name": "test", "credentials": [{ "accessKey": "id", "secretKey": "secret" }], "actions": ["Admin"] });
        fs::write(home.path().join("users"), json!({ "identities": [user] }).to_string()).expect("written");
        fs::write(home.path().join("credentials"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n")
            .expect("written");
        let words = "-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
                     -master.volumeSizeLimitMB=4096 -volume.max=64 -filer.localSocket=filer.sock -s3 -s3.config=users \
                     -s3.localSocket=s3.sock -s3.port.iceberg=0";
        let ports = [
            "master.port",
            "master.port.grpc",
            "volume.port",
            "volume.port.grpc",
            "filer.port",
            "filer.port.grpc",
            "s3.port.grpc",
        ];
        let mut command = Command::new(client::cache().join("seaweedfs/bin/weed"));
        command
            .args(words.split(' '))
            .args(ports.map(|name| format!("-{name}={}", free_port())))
            .arg(format!("-s3.port={port}"));
        let server = serve(&mut command, home.path());
        let store =
            Self::new("s3://bucket/some/prefix".into(), Some(format!("http://127.0.0.1:{port}")), Some(server), home);
        // The first write creates the bucket.
        Some(store.when_writable())
    }

    /// `None` if this machine lacks the server.
    pub fn minio() -> Option<Self> {
        if client::is_missing("minio") {
            return None;
        }
        let home = tempfile::tempdir().expect("a directory");
        let address = format!("127.0.0.1:{}", free_port());
        fs::write(home.path().join("credentials"), "AWS_ACCESS_KEY_ID=testkey\nAWS_SECRET_ACCESS_KEY=testsecret\n")
            .expect("written");
        // MinIO takes each folder for a bucket.
        fs::create_dir_all(home.path().join("data/bucket")).expect("created");
        let mut command = Command::new(client::cache().join("minio/bin/minio"));
        command.args(["server", "data", "--certs-dir", "certs", "--address", &address]);
        command.env_clear().env("HOME", home.path());
        command.envs([("MINIO_ROOT_USER", "testkey"), ("MINIO_ROOT_PASSWORD", "testsecret")]);
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
        let server = serve(&mut command, home.path());
        let url = "s3://bucket/some/prefix".into();
        Some(Self::new(url, Some(format!("http://{address}")), Some(server), home).when_writable())
    }

    /// `None` if this machine lacks the server.
    pub fn azurite() -> Option<Self> {
        if client::is_missing("azurite") {
            return None;
        }
        let home = tempfile::tempdir().expect("a directory");
        let port = free_port();
        fs::write(home.path().join("credentials"), format!("AZURE_STORAGE_ACCOUNT_KEY={AZURE_KEY}\n"))
            .expect("written");
        let mut command = Command::new("node");
        command.arg(client::cache().join("azurite/node_modules/azurite/dist/src/blob/main.js"));
        command.args(["--disableTelemetry", "--silent", "--location", ".", "--blobHost", "127.0.0.1"]);
        command.args(["--blobPort", &port.to_string()]);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}"));
        let server = serve(&mut command, home.path());
        let created = Wait::at_most(TIMEOUT).until("Azurite answers", || {
            let log = || fs::read_to_string(home.path().join("log")).unwrap_or_default();
            create_container().send(("127.0.0.1", port)).map_err(|why| format!("{why}\n{}", log()))
        });
        assert_eq!(created.status, 201, "{}", created.body);
        let endpoint = format!("http://127.0.0.1:{port}/{AZURE_ACCOUNT}");
        Some(Self::new("az://bucket/some/prefix".into(), Some(endpoint), Some(server), home).when_writable())
    }

    fn when_writable(self) -> Self {
        let began = Instant::now();
        while let Err(why) = block_on(self.client.put("first", "x".into())) {
            let log = fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
            assert!(began.elapsed() < TIMEOUT, "{why}\n{log}");
        }
        block_on(self.client.delete("first")).expect("deleted");
        self
    }

    /// Like [`Store::s3`]. Its settings lead through the proxy, and its client does not.
    pub fn s3_behind_proxy() -> Option<(Self, Proxy)> {
        let mut store = Self::s3()?;
        let setting = store.settings.iter_mut().find(|it| it.starts_with("remote.endpoint=")).expect("an endpoint");
        let proxy = Proxy::before(setting.trim_start_matches("remote.endpoint=http://"));
        *setting = format!("remote.endpoint={}", proxy.endpoint);
        Some((store, proxy))
    }

    fn new(url: String, endpoint: Option<String>, server: Option<Process>, home: TempDir) -> Self {
        let (mut settings, file) = (vec![format!("remote.url={url}")], home.path().join("credentials"));
        if let Some(endpoint) = &endpoint {
            settings
                .extend([format!("remote.endpoint={endpoint}"), format!("remote.credentials_file={}", file.display())]);
        }
        let account = url.starts_with("az://").then(|| AZURE_ACCOUNT.to_owned());
        settings.extend(account.iter().map(|account| format!("remote.account={account}")));
        let tls = rustls::ClientConfig::builder_with_provider(chronik_tls::crypto_provider().into())
            .with_safe_default_protocol_versions()
            .expect("it has these versions")
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let (credentials, tls) = (Credentials::File(file), Arc::new(tls));
        let options = Options {
            url,
            region: None,
            account,
            endpoint,
            credentials,
            tls,
            request_timeout: TIMEOUT,
            cache: None,
            prepare_thread: || (),
        };
        Self { server, home, client: chronik_storage_remote::open(&options).expect("valid"), settings }
    }

    /// While `act` runs, the server has half of the processors, as if it had a machine of its own. This process and the
    /// processes that it starts have the others.
    pub fn apart(&self, act: impl FnOnce()) {
        let all = sched_getaffinity(None).expect("known");
        let all: Vec<_> = (0..CpuSet::MAX_CPU).filter(|processor| all.is_set(*processor)).collect();
        let Some(server) = self.server.as_ref().filter(|_| all.len() > 1) else { return act() };
        let (own, others) = all.split_at(all.len() / 2);
        confine(server.0.id(), others);
        confine(std::process::id(), own);
        act();
        confine(std::process::id(), &all);
    }

    /// Makes the next reads of a directory use its device. A server keeps its cache.
    pub fn evict(&self) {
        evict(&self.home.path().join("volume"));
    }

    /// While `act` runs, the server answers nothing, or the directory is gone.
    pub fn away<T>(&self, act: impl FnOnce() -> T) -> T {
        let switch = |signal, from, to| match &self.server {
            Some(server) => kill_process(Pid::from_child(&server.0), signal).expect("it runs"),
            None => fs::rename(self.home.path().join(from), self.home.path().join(to)).expect("the link is renamed"),
        };
        switch(Signal::STOP, "store", "away");
        let result = act();
        switch(Signal::CONT, "away", "store");
        result
    }

    /// For this long, the store works only for a tenth of each second.
    pub fn slow(&self, seconds: u64) {
        for _ in 0..seconds {
            self.away(|| std::thread::sleep(Duration::from_millis(900)));
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// The keys that contain this.
    pub fn keys(&self, part: &str) -> Vec<String> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let listing = block_on(self.client.list("", keys.last().map(String::as_str))).expect("listed");
            keys.extend(listing.keys);
            if !listing.has_more {
                return keys.into_iter().filter(|key| key.contains(part)).collect();
            }
        }
    }
}
