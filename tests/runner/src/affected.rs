//! The parts that `--affected` selects for a changed file.
//!
//! Nearly all parts depend on the broker. [`FOLDERS`] names those that are likely to find a fault in a folder.

use crate::inputs::{Inputs, includes, is_named_by_a_part, is_page};
use crate::part::{Level, Part, split};
use crate::plan::PARTS;
use crate::workspace::Workspace;
use std::collections::BTreeSet;
use std::path::Path;

/// These and the parts of the quick run are selected for each of their inputs.
#[rustfmt::skip]
pub const CHECKS: &[&str] = &[
    "format", "lints", "docs", "doc-examples", "released-copies", "dependencies", "workspace", "tools",
    "long-tests", "bench-pages",
];

/// Stands for all parts.
pub const ALL: &[&str] = &["*"];

const SIMULATED: &[&str] = &[
    "fixed-seeds",
    "fixed-seeds-twice",
    "random-seeds",
    "random-seeds-twice",
    "disk-seeds",
    "random-disk-seeds",
    "random-store-seeds",
    "random-librdkafka-seeds",
    "long-simulations",
    "single-faults-sample",
    "single-faults",
    "fault-pairs-sample",
    "fault-pairs",
];
const ACCIDENTS: &[&str] = &["repairs", "problems", "backup-accidents", "store-accidents"];
const BACKUPS: &[&str] =
    &["backup", "backup-accidents", "sequences", "random-sequences", "tiers", "other-stores", "tutorial", "upgrade"];
const CLUSTERS: &[&str] = &["cluster", "chaos", "impaired-nodes", "random-impaired-seeds", "failover", "upgrade"];
const CLIENTS: &[&str] = &["clients", "main-job", "kafka-tools", "fuzzing", "properties"];
const COMMANDS: &[&str] = &["commands-on-kafka", "sequences", "terminal", "mistakes", "tutorial"];
const DISKS: &[&str] = &["several-disks", "disk-limits", "log-dirs-tools", "upgrade"];
const ENGINES: &[&str] = &["engines", "plugin-checks", "isolated-engines", "isolated-plugins"];
const GROUPS: &[&str] = &["groups", "cluster-groups", "streams", "kafka-tools", "many-commits"];
const IMAGES: &[&str] = &["packages", "image"];
const KERBEROS: &[&str] = &["kerberos", "kerberos-sample"];
const LINKS: &[&str] = &["cluster", "changing-transports", "transport-limits", "full-load", "upgrade", "fuzzing"];
const LOG_KINDS: &[&str] = &["log-kinds", "log-kinds-sample"];
const GRPC: &[&str] = &["grpc", "cluster-grpc", "chaos-grpc"];
const QUIC: &[&str] = &["cluster-quic", "chaos-quic"];
const MIRRORS: &[&str] =
    &["mirror-from-kafka", "mirror-traps", "mirror-rehearsal", "mirror-seeds", "random-mirror-seeds", "sequences"];
const OPERATIONS: &[&str] = &["cluster-admin", "procedures", "mistakes", "sequences", "random-sequences"];
const PLATFORMS: &[&str] = &["macos", "portable"];
const PLUGIN_KIT: &[&str] = &["plugin-mutants", "plugin-in-go", "sqlite-template", "sqlite-seeds"];
const CONSOLE: &[&str] = &["console", "console-logins"];
const RECORDS: &[&str] = &["clients", "http", "main-job", "transactions", "compaction", "cluster", "full-load"];
const SCRAPED: &[&str] = &["monitoring", "mistakes", "changing-transports", "disks"];
const SCHEMAS: &[&str] = &["schema-clients", "schema-oracles", "validation", "backup-accidents", "fuzzing"];
const SECURITY: &[&str] = &["logins", "console", "console-logins", "tls", "kerberos", "kerberos-sample", "fuzzing"];
const STARTS: &[&str] =
    &["cluster", "procedures", "mistakes", "sequences", "tutorial", "guide", "upgrade", "dependent"];
const STATUS: &[&str] = &[
    "browser",
    "console",
    "console-logins",
    "monitoring",
    "repairs",
    "problems",
    "impaired-nodes",
    "tutorial",
    "upgrade",
];
const STORED: &[&str] = &[
    "disks",
    "drives",
    "drives-downgrade",
    "compaction",
    "repairs",
    "backup",
    "backup-accidents",
    "main-job",
    "fuzzing",
];
const TIERS: &[&str] = &["tiers", "other-stores", "store-accidents", "sequences", "via-store", "via-store-counters"];
const TRANSACTIONS: &[&str] = &["transactions", "streams", "applications", "repairs"];

/// The parts that test each folder or file. The longest path that matches counts. A file that none matches selects everything.
/// Otherwise, a part is selected only if the file is one of its inputs.
#[rustfmt::skip]
pub const FOLDERS: &[(&str, &[&[&str]])] = &[
    ("chronik-api", &[ALL]),
    ("chronik-api/admin", &[COMMANDS, OPERATIONS, ACCIDENTS, KERBEROS, CONSOLE, SCHEMAS, MIRRORS, &["logins", "share-groups", "browser", "http", "upgrade"]]),
    ("chronik-api/commands/src", &[COMMANDS, OPERATIONS, ACCIDENTS, KERBEROS, &["logins", "share-groups", "schema-clients", "upgrade"]]),
    ("chronik-api/commands/src/consume", &[COMMANDS]),
    ("chronik-api/commands/src/disk", &[DISKS, &["problems"]]),
    ("chronik-api/commands/src/mirror", &[MIRRORS, LOG_KINDS, &["kerberos"]]),
    ("chronik-api/commands/src/produce", &[COMMANDS]),
    ("chronik-api/commands/src/schema", &[SCHEMAS]),
    ("chronik-api/packaging", &[SCRAPED]),
    ("chronik-api/web/src/admin", &[OPERATIONS, STATUS, SECURITY]),
    ("chronik-api/node/src/assemble", &[STARTS, ACCIDENTS, STORED, DISKS, ENGINES, TIERS, PLATFORMS]),
    ("chronik-api/node/src/assemble.rs", &[STARTS, ACCIDENTS, STORED, DISKS, ENGINES, TIERS, PLATFORMS]),
    ("chronik-api/node/src/audit", &[SECURITY]),
    ("chronik-api/backup/src", &[BACKUPS, LOG_KINDS]),
    ("chronik-api/web/src/bundle", &[OPERATIONS, STATUS]),
    ("chronik-api/node/src/certificates.rs", &[SECURITY, STATUS, QUIC]),
    ("chronik-api/src/cli", &[STARTS, COMMANDS, OPERATIONS, ACCIDENTS, IMAGES, PLATFORMS,
        &["chart", "isolated-plugins", "changing-transports"]]),
    ("chronik-api/src/cli/backup", &[BACKUPS]),
    ("chronik-api/src/cli/backup.rs", &[BACKUPS]),
    ("chronik-api/src/cli/plugin", &[ENGINES, PLUGIN_KIT]),
    ("chronik-api/src/cli/remote", &[TIERS, BACKUPS]),
    ("chronik-api/src/cli/remote.rs", &[TIERS, BACKUPS]),
    ("chronik-api/node/src/cluster", &[CLUSTERS, LINKS, OPERATIONS, STATUS, GRPC, QUIC, &["via-store", "large"]]),
    ("chronik-api/web/src/console", &[CONSOLE]),
    ("chronik-api/src/faults", &[&["faults-on-demand", "browser"]]),
    ("chronik-api/web/src/health.rs", &[OPERATIONS, STATUS, &["chart"]]),
    ("chronik-api/web/src/http", &[STATUS, SCHEMAS, SECURITY, &["http"]]),
    ("chronik-api/src/isolation", &[ENGINES, PLATFORMS]),
    ("chronik-api/node/src/jwks.rs", &[SECURITY]),
    ("chronik-api/node/src/kafka", &[CLIENTS, RECORDS, SECURITY, PLATFORMS, &["impaired-nodes", "faults-on-demand"]]),
    ("chronik-api/web/src/metrics", &[SCRAPED, &["clients"]]),
    ("chronik-api/web/src/observed.rs", &[SCRAPED, STATUS]),
    ("chronik-api/web/src/page", &[CONSOLE, &["browser", "console-scale"]]),
    ("chronik-api/web/src/records", &[&["http", "fuzzing", "repairs", "upgrade"]]),
    ("chronik-api/web/src/registry", &[SCHEMAS]),
    ("chronik-api/src/server", &[STARTS, ACCIDENTS, CLUSTERS, SECURITY, DISKS, IMAGES, PLATFORMS]),
    ("chronik-api/src/server.rs", &[STARTS, ACCIDENTS, CLUSTERS, SECURITY, DISKS, IMAGES, PLATFORMS]),
    ("chronik-api/web/src/status", &[OPERATIONS, STATUS]),
    ("chronik-api/node/src/supervisor", &[STARTS, IMAGES, PLATFORMS]),
    ("chronik-api/node/src/tls", &[SECURITY]),
    ("chronik-api/node/src/upgrade.rs", &[OPERATIONS, STATUS]),

    ("chronik-core", &[ALL]),
    ("chronik-core/client", &[COMMANDS, OPERATIONS, ACCIDENTS, MIRRORS, SECURITY, SCHEMAS, &["backup", "upgrade"]]),
    ("chronik-core/wire", &[COMMANDS, OPERATIONS, ACCIDENTS, MIRRORS, SECURITY, SCHEMAS, &["backup", "upgrade"]]),
    ("chronik-core/wire/src/compression", &[RECORDS, CLIENTS, COMMANDS, LOG_KINDS, &["validation"]]),
    ("chronik-core/wire/src/operations", &[SIMULATED, OPERATIONS, ACCIDENTS, DISKS, &["engines", "tiers"]]),
    ("chronik-core/wire/src/schemas", &[SIMULATED, SCHEMAS]),
    ("chronik-core/wire/src/status.rs", &[OPERATIONS, STATUS]),
    ("chronik-core/config", &[STARTS, SECURITY, DISKS, IMAGES, PLATFORMS, &["chart", "rendered-chart", "engines", "tiers"]]),
    ("chronik-core/gssapi", &[KERBEROS, PLATFORMS, &["packages"]]),
    ("chronik-core/cluster/src/broker", &[SIMULATED, CLUSTERS, STORED, DISKS, ENGINES, OPERATIONS]),
    ("chronik-core/cluster/src/broker.rs", &[SIMULATED, CLUSTERS, STORED, DISKS, ENGINES, OPERATIONS]),
    ("chronik-core/cluster/src/quorum", &[SIMULATED, CLUSTERS, OPERATIONS, &["large"]]),
    ("chronik-core/cluster/src/coordinators", &[SIMULATED, GROUPS, TRANSACTIONS, &["share-groups", "schema-clients", "backup-accidents"]]),
    ("chronik-core/replicas/src/engines", &[SIMULATED, STORED, DISKS, ENGINES, OPERATIONS, LOG_KINDS]),
    ("chronik-core/cluster/src/groups", &[SIMULATED, GROUPS]),
    ("chronik-core/kafka/src", &[SIMULATED, CLIENTS, RECORDS, GROUPS, SECURITY, OPERATIONS, LOG_KINDS, TIERS,
        &["share-groups", "faults-on-demand", "failover", "upgrade"]]),
    ("chronik-core/kafka/src/authentication", &[SECURITY]),
    ("chronik-core/kafka/src/callers", &[&["http", "console", "upgrade"]]),
    ("chronik-core/kafka/src/handlers", &[SIMULATED, CLIENTS, GROUPS, TRANSACTIONS, OPERATIONS,
        &["share-groups", "logins", "log-dirs-tools", "tiers", "upgrade"]]),
    ("chronik-core/kafka/src/handlers/chronik_backup.rs", &[BACKUPS]),
    ("chronik-core/kafka/src/handlers/chronik_mirror.rs", &[MIRRORS, BACKUPS]),
    ("chronik-core/kafka/src/handlers/fetch", &[SIMULATED, RECORDS, TIERS, LOG_KINDS, &["applications"]]),
    ("chronik-core/kafka/src/handlers/fetch.rs", &[SIMULATED, RECORDS, TIERS, LOG_KINDS, &["applications"]]),
    ("chronik-core/kafka/src/handlers/produce", &[SIMULATED, RECORDS, TRANSACTIONS, &["chaos", "validation", "faults-on-demand"]]),
    ("chronik-core/kafka/src/handlers/produce.rs", &[SIMULATED, RECORDS, TRANSACTIONS, &["chaos", "validation", "faults-on-demand"]]),
    ("chronik-core/kafka/src/operations", &[SIMULATED, OPERATIONS, ACCIDENTS, DISKS, &["engines", "tiers"]]),
    ("chronik-core/kafka/src/shares", &[SIMULATED, &["share-groups", "problems", "backup-accidents"]]),
    ("chronik-core/kafka/src/undo", &[SIMULATED, OPERATIONS, BACKUPS, &["disks"]]),
    ("chronik-core/kafka/src/validation", &[SCHEMAS]),
    ("chronik-core/replicas/src/metadata", &[SIMULATED, CLUSTERS, OPERATIONS, &["large"]]),
    ("chronik-core/runtime/src/metrics", &[SCRAPED, &["clients"]]),
    ("chronik-core/replicas/src/partitions", &[SIMULATED, CLUSTERS, RECORDS, STORED, TIERS, LOG_KINDS, &["engines", "several-disks", "large"]]),
    ("chronik-core/replicas/src/partitions/compaction", &[SIMULATED, STORED, &["streams", "kafka-tools"], LOG_KINDS]),
    ("chronik-core/replicas/src/partitions/disks", &[SIMULATED, DISKS, &["problems"]]),
    ("chronik-core/replicas/src/partitions/future_logs", &[SIMULATED, DISKS, ENGINES, LOG_KINDS, &["sequences", "random-sequences"]]),
    ("chronik-core/cluster/src/remote", &[SIMULATED, TIERS, &["large"], LOG_KINDS]),
    ("chronik-core/cluster/src/repair", &[SIMULATED, STORED, ENGINES, TIERS, &["cluster", "random-impaired-seeds"], LOG_KINDS]),
    ("chronik-core/cluster/src/restore.rs", &[SIMULATED, BACKUPS]),
    ("chronik-core/cluster/src/sasl", &[SECURITY]),
    ("chronik-core/cluster/src/schemas", &[SIMULATED, SCHEMAS]),
    ("chronik-core/cluster/src/share_states.rs", &[SIMULATED, &["share-groups", "backup-accidents"]]),
    ("chronik-core/kafka/src/start", &[SIMULATED, STARTS, CLUSTERS, ACCIDENTS, DISKS]),
    ("chronik-core/kafka/src/start.rs", &[SIMULATED, STARTS, CLUSTERS, ACCIDENTS, DISKS]),
    ("chronik-core/cluster/src/transactions", &[SIMULATED, TRANSACTIONS]),
    ("chronik-core/src/compaction", &[SIMULATED, STORED, &["streams", "kafka-tools"], LOG_KINDS]),
    ("chronik-core/src/coordinator", &[SIMULATED, GROUPS, TRANSACTIONS, &["share-groups", "schema-clients"]]),
    ("chronik-core/src/copies", &[SIMULATED, DISKS, ACCIDENTS, &["engines"]]),
    ("chronik-core/src/disks", &[SIMULATED, DISKS, &["problems"]]),
    ("chronik-core/src/driver", &[SIMULATED, CLUSTERS, RECORDS, STORED, TIERS, &["large"]]),
    ("chronik-core/src/group", &[SIMULATED, GROUPS]),
    ("chronik-core/src/metadata", &[SIMULATED, CLUSTERS, OPERATIONS, ACCIDENTS,
        &["clients", "logins", "backup", "tiers", "properties", "mirror-seeds", "large"]]),
    ("chronik-core/src/mirror", &[MIRRORS, LOG_KINDS]),
    ("chronik-core/src/partition", &[SIMULATED, CLUSTERS, RECORDS, STORED, TRANSACTIONS, LOG_KINDS, &["tiers", "mirror-seeds"]]),
    ("chronik-core/src/problems", &[SIMULATED, OPERATIONS, SCRAPED, &["browser", "repairs", "problems", "impaired-nodes", "upgrade"]]),
    ("chronik-core/src/raft_transport.rs", &[SIMULATED, CLUSTERS, LINKS]),
    ("chronik-core/src/remote", &[SIMULATED, TIERS, LOG_KINDS]),
    ("chronik-core/src/repair", &[SIMULATED, STORED, &["cluster"], LOG_KINDS]),
    ("chronik-core/src/free_space.rs", &[SIMULATED, DISKS, &["disks", "problems"]]),
    ("chronik-core/src/schemas", &[SIMULATED, SCHEMAS]),
    ("chronik-core/src/security", &[SECURITY, &["clients", "kafka-tools"]]),
    ("chronik-core/src/share", &[SIMULATED, &["share-groups"]]),
    ("chronik-core/src/txn", &[SIMULATED, TRANSACTIONS, LOG_KINDS]),
    ("chronik-core/src/outlier", &[SIMULATED, CLUSTERS]),
    ("chronik-core/tls", &[SECURITY, LINKS, GRPC, QUIC]),

    ("plugins", &[ENGINES, PLATFORMS, PLUGIN_KIT, &["fuzzing"], LOG_KINDS]),
    ("proto/cluster", &[SIMULATED, CLUSTERS, LINKS, &["grpc", "dependent"]]),
    ("proto/kafka", &[CLIENTS, GROUPS, TRANSACTIONS, KERBEROS, &["share-groups", "logins"], LOG_KINDS]),
    ("proto/raft", &[SIMULATED, CLUSTERS, &["fuzzing"]]),
    ("proto/raft-codec", &[SIMULATED, CLUSTERS, &["fuzzing"]]),
    ("proto/schema", &[SCHEMAS]),
    ("storage/memory", &[ENGINES, &["long-simulations", "image"]]),
    ("storage/remote", &[TIERS, PLATFORMS, LOG_KINDS, &["backup-accidents"]]),
    ("storage/segment", &[SIMULATED, STORED, DISKS, ENGINES, PLATFORMS, &["cluster", "tiers", "upgrade", "large"], LOG_KINDS]),
    ("transports/grpc", &[LINKS, GRPC]),
    ("transports/http", &[TIERS, SECURITY, SCHEMAS]),
    ("transports/link", &[SIMULATED, CLUSTERS, LINKS, GRPC, QUIC, PLATFORMS, &["http"]]),
    ("transports/quic", &[LINKS, QUIC, PLATFORMS]),
    ("transports/tcp", &[CLUSTERS, LINKS]),

    ("tests/bench", &[&["without-librdkafka", "bench-cluster", "changing-transports", "transport-limits", "full-load"]]),
    ("tests/conformance", &[ENGINES, &["plugin-mutants"]]),
    ("tests/e2e", &[ALL]),
    ("tests/e2e/clients/prometheus", &[SCRAPED, &["transport-limits"]]),
    // Modules of tests that other modules use.
    ("tests/e2e/tests/e2e/changing_engines.rs", &[&["browser", "log-kinds"]]),
    ("tests/e2e/tests/e2e/changing_transports.rs", &[&["bench-cluster", "full-load", "transport-limits"]]),
    ("tests/e2e/tests/e2e/mirror/kafka.rs", &[&["log-kinds", "log-dirs-tools"]]),
    ("tests/e2e/tests/e2e/monitoring.rs", &[&["browser"]]),
    ("tests/e2e/tests/e2e/restarts.rs", &[&["large", "upgrade"]]),
    ("tests/e2e/tests/e2e/several_disks/mod.rs", &[&["upgrade"]]),
    ("tests/e2e/tests/e2e/tiers/mod.rs", &[&["other-stores"]]),
    ("tests/e2e/tests/e2e/tiers/proxy.rs", &[&["large", "via-store", "via-store-counters"]]),
    ("tests/e2e/tests/e2e/tiers/records.rs", &[&["other-stores", "via-store-counters"]]),
    ("tests/e2e/tests/e2e/tiers/store.rs", &[&["large", "other-stores", "via-store", "via-store-counters"]]),
    ("tests/e2e/tests/e2e/transactions.rs", &[&["via-store"]]),
    ("tests/e2e/tests/e2e/via_store/mod.rs", &[&["other-stores"]]),
    ("tests/fuzz", &[&["fuzzing"]]),
    ("tests/kit", &[ALL]),
    ("tests/released", &[]),
    ("tests/runner", &[]),
    ("tests/sim", &[SIMULATED, &["mirror-seeds", "random-mirror-seeds", "random-impaired-seeds"]]),
];

/// The names of the parts that these files select. Their paths begin at the root.
pub fn parts(files: &[String], workspace: &Workspace) -> BTreeSet<&'static str> {
    let inputs: Vec<_> = PARTS.iter().map(|part| Inputs::of(part, workspace)).collect();
    let mut selected = BTreeSet::new();
    for file in files {
        let Some(named) = named_for(file, workspace) else {
            println!("== {file} selects all parts: the table in tests/runner/src/affected.rs has no row for it");
            return PARTS.iter().map(|part| part.name).collect();
        };
        for (part, inputs) in PARTS.iter().zip(&inputs) {
            let is_named = named.contains(&"*") || named.contains(&part.name);
            let is_check = part.level == Level::Quick || CHECKS.contains(&part.name);
            if reads(part, file) || (is_named || is_check) && inputs.contains(file) {
                selected.insert(part.name);
            }
        }
    }
    selected
}

fn reads(part: &Part, file: &str) -> bool {
    part.reads.iter().any(|entry| includes(entry, file))
}

/// The parts that test a file, besides the checks and those that read it. `None` if its folder is unknown.
fn named_for(file: &str, workspace: &Workspace) -> Option<Vec<&'static str>> {
    if is_page(file) {
        return Some(Vec::new());
    }
    let mut of_module = parts_of_module(file, workspace);
    if !of_module.is_empty() {
        let own_row = FOLDERS.iter().filter(|(path, _)| *path == file);
        of_module.extend(own_row.flat_map(|(_, groups)| groups.concat()));
        return Some(of_module);
    }
    let rows = FOLDERS.iter().filter(|(folder, _)| Path::new(file).starts_with(folder));
    if let Some((_, groups)) = rows.max_by_key(|(folder, _)| folder.len()) {
        return Some(groups.concat());
    }
    // A script of a few parts, such as `tests/macos`.
    is_named_by_a_part(file).then(Vec::new)
}

/// For a file `PACKAGE/tests/PROGRAM/MODULE…`, the parts whose patterns name that module.
fn parts_of_module(file: &str, workspace: &Workspace) -> Vec<&'static str> {
    let path = workspace.root.join(file).with_extension("");
    let Some(package) = workspace.package_of(&path) else { return Vec::new() };
    let below_tests = path.strip_prefix(workspace.packages[package].join("tests")).ok();
    let Some(module) = below_tests.and_then(|path| path.iter().nth(1)) else { return Vec::new() };
    let prefix = format!("{}::", module.display());
    let names_it = |pattern: &&str| split(pattern).0 == package && split(pattern).1.starts_with(&prefix);
    PARTS.iter().filter(|part| part.patterns().iter().any(names_it)).map(|part| part.name).collect()
}
