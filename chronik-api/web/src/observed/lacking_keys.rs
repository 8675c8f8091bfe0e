//! The keys that refused tickets have asked for. A node never asks the KDC, so only tickets show that its keytab is outdated.
//!
//! **Invariant:** of a ticket, only the version of its key is kept. The principals are those of the keytabs and of the
//! advertised hosts. So clients can neither fill the list, nor write into the status.

use chronik_core::problems::security::{LACKING_KEY_REPORTED_FOR, LackingKey};
use chronik_gssapi::{ClaimedKey, Key};
use chronik_node::certificates::Version;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

/// The latest refusal for each keytab and principal. Logins, probes and the status lock it, and read no file meanwhile.
#[derive(Default)]
pub struct LackingKeys(Mutex<BTreeMap<(PathBuf, String), Refusal>>);

struct Refusal {
    key: LackingKey,
    /// The keytab that has lacked the key.
    file: Version,
    at: Instant,
}

/// The key that a keytab with these `keys` should have for a refused ticket. `None` if the client is at fault: its ticket is
/// older than the keytab, or is for another host than the advertised one.
pub fn lacking(keytab: &Path, keys: &[Key], host: &str, claimed: &ClaimedKey) -> Option<LackingKey> {
    let principal = claimed.principal();
    let newest = keys.iter().filter(|key| key.principal == principal).map(|key| key.version).max();
    let principal = match newest {
        Some(newest) if claimed.version < newest => return None,
        Some(_) => principal,
        None if claimed.host.eq_ignore_ascii_case(host.trim_end_matches('.')) => without_realm(claimed),
        None => return None,
    };
    Some(LackingKey { keytab: keytab.display().to_string(), principal, version: claimed.version, newest })
}

fn without_realm(claimed: &ClaimedKey) -> String {
    format!("{}/{}", claimed.service, claimed.host.to_ascii_lowercase())
}

impl LackingKeys {
    pub fn refused(&self, keytab: &Path, file: Version, key: LackingKey, at: Instant) {
        lock(&self.0).insert((keytab.to_owned(), key.principal.clone()), Refusal { key, file, at });
    }

    /// An accepted ticket shows that the keytab has its key.
    pub fn accepted(&self, keytab: &Path, claimed: &ClaimedKey) {
        lock(&self.0).retain(|(path, principal), refusal| {
            let is_same_principal = || [claimed.principal(), without_realm(claimed)].contains(principal);
            !(path == keytab && refusal.key.version == claimed.version && is_same_principal())
        });
    }

    /// Forgets the refusals of a keytab that are old, or that an earlier `file` has caused.
    pub fn review(&self, keytab: &Path, file: Version, now: Instant) {
        lock(&self.0).retain(|(path, _), refusal| {
            path != keytab || (refusal.file == file && now.duration_since(refusal.at) < LACKING_KEY_REPORTED_FOR)
        });
    }

    pub fn all(&self) -> Vec<LackingKey> {
        lock(&self.0).values().map(|refusal| refusal.key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: Version = Some([1; 7]);

    fn claimed(host: &str, realm: &str, version: u32) -> ClaimedKey {
        ClaimedKey { service: "kafka".into(), host: host.into(), realm: realm.into(), version }
    }

    /// The listener advertises `own`, and the keytab has the versions 2 and 3 of `kafka/a@R`.
    fn lacked(claimed: &ClaimedKey) -> Option<LackingKey> {
        let keys = [3, 2].map(|version| Key { principal: "kafka/a@R".into(), version, encryption_type: 18 });
        lacking(Path::new("keytab"), &keys, "Own.", claimed)
    }

    #[test]
    fn only_tickets_that_the_node_should_accept_show_a_lacking_key() {
        let found = |host, realm, version| lacked(&claimed(host, realm, version)).map(|it| (it.principal, it.newest));
        assert_eq!(found("a", "R", 4), Some(("kafka/a@R".into(), Some(3))));
        assert_eq!(found("a", "R", 3), Some(("kafka/a@R".into(), Some(3))), "the principal was created again");
        assert_eq!(found("a", "R", 1), None, "the ticket is from before a rotation");
        assert_eq!(found("OWN", "any; text", 1), Some(("kafka/own".into(), None)));
        assert_eq!(found("a", "OTHER", 4), None);
        assert_eq!(found("other", "R", 4), None);
    }

    #[test]
    fn a_lacking_key_is_reported_until_it_works_or_the_keytab_changes_or_no_ticket_asks_for_it() {
        let keytab = Path::new("keytab");
        let now = Instant::now();
        let versions_after = |step: &dyn Fn(&LackingKeys)| {
            let keys = LackingKeys::default();
            for version in 4..=9 {
                keys.refused(keytab, FILE, lacked(&claimed("a", "R", version)).expect("it is newer"), now);
            }
            step(&keys);
            Vec::from_iter(keys.all().into_iter().map(|key| key.version))
        };
        assert_eq!(versions_after(&|keys| keys.review(keytab, FILE, now + LACKING_KEY_REPORTED_FOR / 2)), [9]);
        assert_eq!(versions_after(&|keys| keys.review(Path::new("other"), None, now)), [9]);
        assert_eq!(versions_after(&|keys| keys.accepted(keytab, &claimed("a", "R", 3))), [9], "an older ticket");
        assert_eq!(versions_after(&|keys| keys.accepted(keytab, &claimed("b", "R", 9))), [9]);
        assert!(versions_after(&|keys| keys.accepted(keytab, &claimed("a", "R", 9))).is_empty());
        assert!(versions_after(&|keys| keys.review(keytab, Some([2; 7]), now)).is_empty());
        assert!(versions_after(&|keys| keys.review(keytab, FILE, now + LACKING_KEY_REPORTED_FOR)).is_empty());
    }
}
