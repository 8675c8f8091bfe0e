//! Certificates and keytabs that a node cannot use, and directories that other users can read.
//!
//! **Invariant:** a problem that follows from clients' tickets is never urgent, since anybody can send a ticket.

use super::{Facts, Kind, Problem, Remedy};
use crate::ids::NodeId;
use crate::metadata::demotion_reasons::{DemotionReason, description};
use crate::words::quoted;
use std::time::Duration;

/// How long a lacking key is reported after the last ticket for it.
pub const LACKING_KEY_REPORTED_FOR: Duration = Duration::from_mins(10);

/// The problem of files that this node cannot use. `None` if its demotion reason says the same.
pub fn of_files(facts: &Facts<'_>, what: &str, stops_logins: bool) -> Option<Problem> {
    let reason = facts.demotion_reasons.brokers.get(&facts.node).and_then(|own| own.get(&DemotionReason::Kerberos));
    if facts.has_controller() && reason == Some(&description(what.to_owned())) {
        return None;
    }
    Some(Problem::of(Kind::SecurityFilesUnusable, stops_logins, format!("On node {}, {what}.", facts.node)))
}

/// The problem of directories in which other users of the machine can read records.
pub fn of_open_directories(node: NodeId, paths: &[String]) -> Option<Problem> {
    let what = format!("Other users of the machine of node {node} can read the records in {}.", paths.join(", "));
    let quoted = Vec::from_iter(paths.iter().map(|path| quoted(path))).join(" ");
    let todo = format!(
        "Run `chmod o-rwx {quoted}` there, as the owner. The node's user needs its rights as owner or by a group."
    );
    (!paths.is_empty()).then(|| Problem::new(Kind::FilesNotPrivate, false, what, todo))
}

/// A key that a refused ticket has asked for. Only `version` is from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LackingKey {
    pub keytab: String,
    pub principal: String,
    pub version: u32,
    /// The newest version of this principal in the keytab.
    pub newest: Option<u32>,
}

impl LackingKey {
    pub fn problem(&self, node: NodeId) -> Problem {
        let Self { keytab, principal, version, newest } = self;
        let lack = match newest {
            None => "has no key of this principal".to_owned(),
            Some(newest) if newest == version => format!("has no key of version {version} that decrypts them"),
            Some(newest) => format!("ends at version {newest} of its key, and the tickets are for version {version}"),
        };
        let what = format!("Node {node} refuses Kerberos tickets for {principal}: the keytab {keytab} {lack}.");
        let compare = format!(
            "Anybody can send such tickets, so run `kinit` and `kvno -k {} {}` on that node, which tests the keytab.",
            quoted(keytab),
            quoted(principal)
        );
        let renew = Remedy::RenewKeytab { node, path: keytab.clone(), principal: principal.clone() };
        Problem::with_remedies(Kind::KeytabOutdated, false, what, [Remedy::inspect(compare), renew])
    }
}
