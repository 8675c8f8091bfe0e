//! The certificates of this process: they are reloaded when their files change, and on SIGHUP.
//!
//! The files are checked every few seconds. Symbolic links are followed, since many systems replace files by changing a
//! link. Files are often replaced one after the other, so changed files are read only when two consecutive checks find
//! the same state. If the files do not match each other, the previous certificates stay in use until the files can be
//! used. Meanwhile the node reports a fault. Probes check the files of Kerberos in a loop of their own, so
//! that a disk that hangs there stops no renewal.
//!
//! Warnings are logged before a certificate or an authority expires, and whenever a file is read that has a skipped one.

use chronik_core::causes::with_causes;
use chronik_core::time::Timestamp;
use chronik_link::tls::{TlsError, Validity, skipped};
use chronik_runtime::clock::Clock;
use chronik_runtime::lock;
use chronik_runtime::metrics::CertificateSample;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const DAY: Duration = Duration::from_secs(86_400);
/// The number of days before the expiry at which warnings begin.
pub const WARN_DAYS: i64 = chronik_core::problems::CERTIFICATE_DAYS_MIN;
/// The interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A probe that takes longer is a fault. It reads a few bytes, but its disk may be busy.
const PROBE_WITHIN: Duration = Duration::from_secs(30);
/// So many failures of a probe in a row are lasting. A file may be absent for a moment while it is replaced.
const FAILURES_LASTING: u32 = 3;

/// Certificates that can be read again.
pub trait Renewable: Send + Sync {
    /// What the connections are that use them, like "between nodes".
    fn connections(&self) -> &str;

    /// All files that they are read from.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads the files. If they match each other, new connections use them. Returns whether the content has changed.
    fn read_again(&self) -> Result<bool, TlsError>;

    /// The certificates in use.
    fn in_use(&self) -> Vec<InUse>;

    /// The files with certificates, each with its key in the configuration.
    fn certificate_files(&self) -> Vec<(String, PathBuf)> {
        Vec::new()
    }
}

/// A certificate in use, or the authorities in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InUse {
    /// The section of its key, like `cluster.tls`.
    pub section: String,
    /// The rest of its key, like `cert`.
    pub key: String,
    /// The name of the listener whose certificate it is; `None` between nodes.
    pub listener: Option<String>,
    pub validity: Validity,
    /// What happens after the expiry.
    pub consequence: &'static str,
    /// In a list of clients' certificates, the subject of the one that expires first.
    pub subject: Option<String>,
}

/// A certificate with the time until it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiring {
    pub certificate: InUse,
    /// Full days. Negative after the expiry.
    pub days_left: i64,
    /// It is not valid yet.
    pub is_early: bool,
}

/// All certificates of this process. Clones share them.
#[derive(Clone, Default)]
pub struct Certificates {
    watched: Arc<Vec<Watched>>,
    probed: Vec<Arc<Probed>>,
    /// Why the last SIGHUP could not give a node its first certificates.
    adoption_failure: Arc<Mutex<Option<String>>>,
}

struct Watched {
    source: Arc<dyn Renewable>,
    versions: Mutex<FileVersions>,
    /// Why the last read has failed. `versions` is locked while files are read, and the status must not wait for that.
    failure: Mutex<Option<String>>,
}

/// Checks a file that each login needs. It may block.
pub type Probe = Box<dyn Fn() -> Result<(), ProbeFailure> + Send + Sync>;

#[derive(Clone, Debug)]
pub struct ProbeFailure {
    /// A sentence without a full stop.
    pub what: String,
    /// The process lacks descriptors or memory. Clients can cause that, so it never makes a failure lasting.
    pub is_shortage: bool,
}

struct Probed {
    probe: Probe,
    failure: Mutex<Option<String>>,
    failures_in_a_row: AtomicU32,
}

/// Files that cannot be used now.
pub struct Fault {
    /// A sentence without a full stop.
    pub what: String,
    /// Otherwise the former certificates are still in use.
    pub stops_logins: bool,
}

/// Identifies a version of a file: device, inode, size and times. `None` if the file does not exist.
pub type Version = Option<[i64; 7]>;

struct FileVersions {
    /// The versions that were read last.
    read: Vec<Version>,
    /// The versions at the last check.
    last: Vec<Version>,
    /// The skipped certificates that were logged last.
    skipped: Vec<(String, String)>,
}

pub fn version_of(path: &Path) -> Version {
    let file = std::fs::metadata(path).ok()?;
    Some([
        file.dev().cast_signed(),
        file.ino().cast_signed(),
        file.size().cast_signed(),
        file.mtime(),
        file.mtime_nsec(),
        file.ctime(),
        file.ctime_nsec(),
    ])
}

fn current_versions(files: &[PathBuf]) -> Vec<Version> {
    files.iter().map(|path| version_of(path)).collect()
}

impl Certificates {
    /// Watches certificates that have just been read.
    pub fn new(sources: Vec<Arc<dyn Renewable>>) -> Self {
        let watched = |source: Arc<dyn Renewable>| {
            // The first check reads them once more, since they may have changed after they were read.
            let versions =
                FileVersions { read: Vec::new(), last: current_versions(&source.files()), skipped: Vec::new() };
            Watched { source, versions: Mutex::new(versions), failure: Mutex::default() }
        };
        Self { watched: Arc::new(sources.into_iter().map(watched).collect()), ..Self::default() }
    }

    /// [`Self::watch`] repeats these probes.
    pub fn with_probes(self, probes: Vec<Probe>) -> Self {
        let probed = probes
            .into_iter()
            .map(|probe| Arc::new(Probed { probe, failure: Mutex::default(), failures_in_a_row: AtomicU32::new(0) }));
        Self { probed: probed.collect(), ..self }
    }

    pub fn set_adoption_failure(&self, failure: Option<String>) {
        *lock(&self.adoption_failure) = failure;
    }

    /// What the last check has found. It reads no file.
    pub fn faults(&self) -> Vec<Fault> {
        let of_probes = self.probed.iter().map(|probed| (&probed.failure, true));
        let of_certificates = self.watched.iter().map(|watched| (&watched.failure, false));
        let mut faults = Vec::new();
        for (failure, stops_logins) in of_probes.chain(of_certificates).chain([(&*self.adoption_failure, false)]) {
            faults.extend(lock(failure).clone().map(|what| Fault { what, stops_logins }));
        }
        faults
    }

    /// The failure of a probe that keeps failing.
    pub fn lasting_probe_failure(&self) -> Option<String> {
        let mut lasting =
            self.probed.iter().filter(|it| it.failures_in_a_row.load(Ordering::Relaxed) >= FAILURES_LASTING);
        lasting.find_map(|probed| lock(&probed.failure).clone())
    }

    /// The parts of the files that look like certificates, and are not read. Each has its key, and a warning that continues a
    /// sentence which begins with the key. Blocks.
    pub fn skipped(&self) -> Vec<(String, String)> {
        self.watched.iter().flat_map(Watched::skipped).collect()
    }

    /// Logs [`Self::skipped`] at the start. Blocks.
    pub fn warn_of_skipped(&self) {
        for watched in self.watched.iter() {
            watched.warn_of_skipped(&mut lock(&watched.versions), Repetition::Logged);
        }
    }

    /// Reads the files now, even if they have not changed. Blocks.
    pub fn read_again(&self) {
        for watched in self.watched.iter() {
            let mut versions = watched.versions.lock().unwrap_or_else(PoisonError::into_inner);
            watched.read(&mut versions, current_versions(&watched.source.files()), Repetition::Logged);
        }
    }

    /// When each certificate expires.
    pub fn expiring(&self, now: Timestamp) -> Vec<Expiring> {
        let now = now.0.div_euclid(1_000);
        let in_use = self.watched.iter().flat_map(|watched| watched.source.in_use());
        let expiring = |certificate: InUse| Expiring {
            days_left: days(certificate.validity.not_after - now),
            is_early: certificate.validity.not_before > now,
            certificate,
        };
        in_use.map(expiring).collect()
    }

    /// For metrics.
    pub fn samples(&self, now: Timestamp) -> Vec<CertificateSample> {
        let sample = |Expiring { certificate, days_left, .. }| {
            let InUse { key: file, listener, .. } = certificate;
            CertificateSample { listener, file, days_left }
        };
        self.expiring(now).into_iter().map(sample).collect()
    }

    /// Checks the files regularly, and logs warnings once a day. Runs until it is cancelled.
    pub async fn watch(self, clock: Clock) {
        tokio::join!(self.renew(clock), self.repeat_probes());
    }

    async fn repeat_probes(&self) {
        if self.probed.is_empty() {
            return;
        }
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            for probed in &self.probed {
                probed.clone().run(PROBE_WITHIN).await;
            }
        }
    }

    async fn renew(&self, clock: Clock) {
        if self.watched.is_empty() {
            return;
        }
        let mut warned: Option<Instant> = None;
        loop {
            if warned.is_none_or(|when| when.elapsed() >= DAY) {
                self.expiring(clock.wall()).iter().for_each(Expiring::warn);
                warned = Some(Instant::now());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            let all = self.clone();
            match tokio::task::spawn_blocking(move || all.check()).await {
                Ok(true) => warned = None,
                Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
                Ok(false) | Err(_) => {}
            }
        }
    }

    /// Reads the files that have changed and are the same as at the previous check. Returns whether new certificates are
    /// in use.
    pub fn check(&self) -> bool {
        self.watched.iter().fold(false, |is_any_new, watched| watched.check() | is_any_new)
    }
}

impl Expiring {
    pub fn has_expired(&self) -> bool {
        self.days_left < 0
    }

    /// A warning that continues a sentence which begins with the key. `None` if the certificate is valid for long enough.
    pub fn warning(&self) -> Option<String> {
        let InUse { validity, consequence, subject, .. } = &self.certificate;
        let (path, date) = (validity.path.display(), &validity.date);
        // In a list, a client whose certificate has expired matters more than one whose certificate is early.
        if self.is_early && (subject.is_none() || self.days_left >= WARN_DAYS) {
            return Some(format!(
                "{path} is not valid before {}: {consequence}; wait until then, or correct this machine's clock if it is wrong",
                validity.begin
            ));
        }
        let path = match subject {
            Some(subject) => format!("{path}: the certificate of {subject:?}"),
            None => path.to_string(),
        };
        match self.days_left {
            ..0 => Some(format!("{path} expired on {date}: {consequence}; install a new certificate")),
            left @ ..WARN_DAYS => Some(format!("{path} expires on {date}, in {left} days: install a new certificate")),
            _ => None,
        }
    }

    fn warn(&self) {
        let InUse { section, key, .. } = &self.certificate;
        match self.warning() {
            Some(warning) if self.has_expired() || self.is_early => tracing::error!("{section}.{key} {warning}"),
            Some(warning) => tracing::warn!("{section}.{key} {warning}"),
            None => {}
        }
    }
}

/// Whether a failure is logged if the previous attempt had the same one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repetition {
    Logged,
    Silent,
}

/// Keeps the result of an attempt, and logs a failure.
fn record(kept: &Mutex<Option<String>>, failure: Option<String>, repetition: Repetition) {
    let previous = lock(kept).clone();
    if let Some(what) = &failure
        && (repetition == Repetition::Logged || previous != failure)
    {
        tracing::error!("{what}");
    }
    *lock(kept) = failure;
}

impl Probed {
    /// Waits for the probe even after `within`, so that a disk that hangs holds only one thread.
    async fn run(self: Arc<Self>, within: Duration) {
        let own = self.clone();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let mut running = tokio::task::spawn_blocking(move || {
            let _ = begin.send(());
            (own.probe)()
        });
        // Clients can keep all threads busy, so the wait for one does not count.
        let _ = begun.await;
        let in_time = tokio::time::timeout(within, &mut running).await;
        let ended = match in_time {
            Ok(ended) => ended,
            Err(_) => {
                let what = format!("the disk of the keytab or of the replay cache has not answered within {within:?}");
                record(&self.failure, Some(what), Repetition::Silent);
                // The probes that were due meanwhile would have failed, too.
                self.failures_in_a_row.store(FAILURES_LASTING, Ordering::Relaxed);
                running.await
            }
        };
        match ended {
            Ok(result) => self.count(result.err()),
            Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
            Err(_) => {}
        }
    }

    fn count(&self, failure: Option<ProbeFailure>) {
        let before = self.failures_in_a_row.load(Ordering::Relaxed);
        let count = match &failure {
            None => 0,
            // It says nothing about the file, so a lasting failure stays, with its cause.
            Some(failure) if failure.is_shortage && before >= FAILURES_LASTING => return,
            Some(failure) if failure.is_shortage => before,
            Some(_) => before.saturating_add(1),
        };
        self.failures_in_a_row.store(count, Ordering::Relaxed);
        record(&self.failure, failure.map(|failure| failure.what), Repetition::Silent);
    }
}

impl Watched {
    fn check(&self) -> bool {
        let now = current_versions(&self.source.files());
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let is_unchanged = std::mem::replace(&mut versions.last, now.clone()) == now;
        // The cause of a failure can end without a change of the files, such as a lack of descriptors.
        let is_due = versions.read != now || lock(&self.failure).is_some();
        is_unchanged && is_due && self.read(&mut versions, now, Repetition::Silent)
    }

    fn skipped(&self) -> Vec<(String, String)> {
        let of_file =
            |(key, path): (String, PathBuf)| skipped::in_file(&path).into_iter().map(move |it| (key.clone(), it));
        self.source.certificate_files().into_iter().flat_map(of_file).collect()
    }

    fn warn_of_skipped(&self, versions: &mut FileVersions, repetition: Repetition) {
        let skipped = self.skipped();
        if repetition == Repetition::Logged || skipped != versions.skipped {
            skipped.iter().for_each(|(key, warning)| tracing::warn!("{key} {warning}"));
        }
        versions.skipped = skipped;
    }

    fn read(&self, versions: &mut FileVersions, files: Vec<Version>, repetition: Repetition) -> bool {
        // The first check, and the attempts after a failure, read files that have not changed.
        let has_changed = !versions.read.is_empty() && versions.read != files;
        self.warn_of_skipped(versions, if has_changed { Repetition::Logged } else { repetition });
        versions.read = files;
        let connections = self.source.connections();
        let read = self.source.read_again();
        let failure = read.as_ref().err().map(|why| {
            format!(
                "the certificates for connections {connections} have changed and cannot be used: {}. The former ones stay in \
                 use until the files are right",
                with_causes(why)
            )
        });
        record(&self.failure, failure, repetition);
        match read {
            Ok(true) => {
                let expiry =
                    |InUse { section, key, validity, .. }| format!("{section}.{key} expires on {}", validity.date);
                let dates: Vec<String> = self.source.in_use().into_iter().map(expiry).collect();
                tracing::info!(
                    "new connections {connections} use the certificates that were read now: {}",
                    dates.join(", ")
                );
                true
            }
            Ok(false) | Err(_) => false,
        }
    }
}

fn days(seconds: i64) -> i64 {
    seconds.div_euclid(DAY.as_secs() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(what: &str) -> ProbeFailure {
        ProbeFailure { what: what.into(), is_shortage: false }
    }

    #[test]
    fn a_certificate_that_expired_a_moment_ago_has_no_day_left() {
        assert_eq!([86_401, 86_399, 0, -1].map(days), [1, 0, 0, -1]);
    }

    #[tokio::test]
    async fn a_probe_that_hangs_is_a_fault_until_it_returns() {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let released = Mutex::new(released);
        let probe: Probe = Box::new(move || lock(&released).recv().map_err(|why| failure(&why.to_string())));
        let certificates = Certificates::default().with_probes(vec![probe]);
        let running = tokio::spawn(certificates.probed[0].clone().run(Duration::ZERO));
        while certificates.faults().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(certificates.faults()[0].what.contains("has not answered"));
        assert!(certificates.lasting_probe_failure().is_some());
        release.send(()).expect("the probe waits");
        running.await.expect("no panic");
        assert!(certificates.faults().is_empty());
    }

    #[tokio::test]
    async fn only_failures_of_a_probe_in_a_row_are_lasting() {
        let results = Mutex::new("ff.ffff.f".chars());
        let probe: Probe =
            Box::new(move || if lock(&results).next() == Some('f') { Err(failure("gone")) } else { Ok(()) });
        let certificates = Certificates::default().with_probes(vec![probe]);
        for is_lasting in [false, false, false, false, false, true, true, false, false] {
            certificates.probed[0].clone().run(PROBE_WITHIN).await;
            assert_eq!(certificates.lasting_probe_failure().as_deref(), is_lasting.then_some("gone"));
        }
    }

    #[tokio::test]
    async fn a_shortage_is_a_fault_that_neither_begins_nor_ends_a_lasting_failure() {
        let results = Mutex::new("ssssffsfs.".chars());
        let probe: Probe = Box::new(move || match lock(&results).next() {
            Some('s') => Err(ProbeFailure { is_shortage: true, ..failure("no descriptor") }),
            Some('f') => Err(failure("gone")),
            _ => Ok(()),
        });
        let certificates = Certificates::default().with_probes(vec![probe]);
        for round in 0..10 {
            certificates.probed[0].clone().run(PROBE_WITHIN).await;
            assert_eq!(certificates.lasting_probe_failure().as_deref(), matches!(round, 7 | 8).then_some("gone"));
            assert_eq!(certificates.faults().len(), usize::from(round < 9));
        }
    }

    #[test]
    fn a_probe_that_waits_for_a_thread_does_not_hang() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().max_blocking_threads(1).build().expect("a runtime");
        runtime.block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            let certificates = Certificates::default().with_probes(vec![Box::new(|| Ok(()))]);
            let running = certificates.probed[0].clone().run(Duration::ZERO);
            assert!(tokio::time::timeout(Duration::from_millis(50), running).await.is_err());
            assert_eq!(certificates.lasting_probe_failure(), None);
            drop(release);
        });
    }

    #[tokio::test]
    async fn a_failing_probe_is_a_fault_until_it_passes() {
        let result = Arc::new(Mutex::new(Err(failure("it is gone"))));
        let shared = result.clone();
        let probe: Probe = Box::new(move || lock(&shared).clone());
        let certificates = Certificates::default().with_probes(vec![probe]);
        certificates.probed[0].clone().run(PROBE_WITHIN).await;
        assert!(matches!(&certificates.faults()[..], [fault] if fault.stops_logins && fault.what == "it is gone"));
        *lock(&result) = Ok(());
        certificates.probed[0].clone().run(PROBE_WITHIN).await;
        assert!(certificates.faults().is_empty());
    }
}
