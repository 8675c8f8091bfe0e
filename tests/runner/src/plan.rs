//! The table of all parts. Of the processes that fit, the first in this order starts, so long ones stand first. A test belongs to
//! the first part that matches it. [`crate::affected`] has the table from folders to parts.

use crate::budget::Budget;
use crate::part::Content::{self, Again, Command, Rest, Tests};
use crate::part::Level::{self, Ci, Full, Named, Quick};
use crate::part::Load::{Alone, Background, PerProcessor};
use crate::part::Part;
use std::time::Duration;

/// The quick run does not build these packages. They are tools for other tests, and two of them need librdkafka.
pub const TOOLS: &[&str] = &["chronik-bench", "chronik-e2e", "chronik-fuzz"];

/// The packages of the optimised build. None adds a feature to a crate of the broker, so that is the one of `cargo install`.
pub const OPTIMISED: &[&str] = &["chronik", "chronik-fuzz", "chronik-plugin-fjall", "chronik-plugin-segment"];

/// The simulator's searches have a build of their own, which is optimised and checks the assertions.
pub const SEARCH_BUILD: &str = "cargo build --profile search --locked --package chronik-sim";

/// They are about a quarter above the measured times, with the third-party crates compiled before. Do not raise them for a new test.
pub const BUDGETS: &[Budget] =
    &[Budget { level: Quick, option: "--quick", builds: 0.7 }, Budget { level: Ci, option: "--ci", builds: 1.4 }];

/// The programs that the tests of a package start, although cargo knows of no dependency.
pub const PROGRAMS_OF_TESTS: &[(&str, &[&str])] =
    &[("chronik-e2e", &["chronik", "chronik-bench", "chronik-plugin-segment"])];

/// What the tests of a package read outside their own sources and those of their dependencies. See [`Part::reads`].
pub const READ_BY_TESTS: &[(&str, &[&str])] = &[
    ("chronik", &["plugins/check/mutants", "plugins/check/tests", "plugins/host/tests/wrong", SQLITE]),
    ("chronik-e2e", &["chronik-api/packaging/helm/files"]),
];

/// Only the full run draws seeds. A random search must not decide whether an unrelated change lands.
pub const FIXED_SEEDS: &[(&str, &str)] = &[("PROPTEST_RNG_SEED", "1")];

const CLIENTS: &[&str] = &["kcat", "python", "node", "go", "java"];
const WITH_PROMETHEUS: &[&str] = &["kcat", "python", "node", "go", "java", "prometheus"];
const READERS: &[&str] = &["kcat", "python", "node", "go", "java", "platformatic", "sarama_1_43", "java_2_8"];
const GRPC: &[(&str, &str)] = &[("CHRONIK_CLUSTER_TRANSPORT", "grpc")];
const QUIC: &[(&str, &str)] = &[("CHRONIK_CLUSTER_TRANSPORT", "quic")];
const KAFKA: &[(&str, &str)] = &[("CHRONIK_TEST_KAFKA", "1")];

const CHART: &str = "chronik-api/packaging/helm";
/// The template of `chronik plugin new` that is no package.
const SQLITE: &str = "plugins/examples/sqlite";
const KAFKA_SCRIPT: &str = "tests/bench/kafka";
/// The packages also hold the manual. The part `pages` checks it, with the script that packages it.
const PACKAGED: &[&str] = &["chronik-api/packaging", "chronik-api/docs", "LICENSE"];
#[rustfmt::skip]
const GUIDE: &[&str] = &[
    "chronik-api/docs/applications.md", "chronik-api/docs/failures.md", "chronik-api/docs/install.md",
    "chronik-api/docs/keeping-data.md", "chronik-api/docs/operations.md", "chronik-api/docs/watching.md",
    "chronik-api/packaging/chronik.service",
];
const PORTABLE_BUILD: &str = "CARGO_TARGET_DIR=\"$TARGET_DIRECTORY/portable\" CARGO_INCREMENTAL=0 cargo test --locked --tests \
    --no-run --features chronik/portable --workspace --exclude chronik-bench --exclude chronik-e2e --exclude chronik-fuzz";
const MIRROR_TOOLS: &[&str] = &["kafka", "java", "go", "python"];

/// Patterns for the end-to-end tests with these beginnings.
macro_rules! e2e {
    ($($beginning:literal),+) => { &[$(concat!("chronik-e2e ", $beginning)),+] };
}

const FIRST_CLUSTER: &[&str] = e2e!["cluster::three_blank_nodes"];
const CHAOS: &[&str] = e2e!["chaos::", "kills::", "strangers::"];

/// The limits are several times what the slowest test of a part takes on two slow and busy processors.
const fn part(name: &'static str, level: Level, content: Content) -> Part {
    Part {
        name,
        level,
        content,
        load: PerProcessor(3),
        limit: Duration::from_mins(5),
        together: false,
        optimised: false,
        needs: &[],
        clients: &[],
        variables: &[],
        wrapper: None,
        checks: &[],
        runs: &[],
        reads: &[],
        build: None,
        resumes: false,
    }
}

/// Tests that compute for long.
const fn long(name: &'static str, level: Level, content: Content) -> Part {
    Part { load: PerProcessor(2), limit: Duration::from_mins(20), ..part(name, level, content) }
}

/// Tests with broker processes and real clients.
const fn real(name: &'static str, level: Level, per_processor: usize, content: Content) -> Part {
    let (load, limit) = (PerProcessor(per_processor), Duration::from_mins(10));
    Part { load, limit, optimised: true, clients: CLIENTS, ..part(name, level, content) }
}

/// A command compiles or searches, and gets only the processor time that the tests leave.
const fn command(name: &'static str, level: Level, line: &'static str) -> Part {
    Part { load: Background, limit: Duration::from_mins(60), ..part(name, level, Command(line)) }
}

/// A command that compiles all packages.
const fn check(name: &'static str, level: Level, line: &'static str) -> Part {
    Part { checks: &["*"], ..command(name, level, line) }
}

/// A command of the simulator. `--seconds` counts processor time.
const fn search(name: &'static str, level: Level, line: &'static str) -> Part {
    Part { optimised: matches!(level, Full | Named), runs: &["chronik-sim"], ..command(name, level, line) }
}

#[rustfmt::skip]
pub const PARTS: &[Part] = &[
    Part { load: PerProcessor(3), limit: Duration::from_mins(5), ..search("short-simulations", Quick,
        r#""$UNOPTIMISED/chronik-sim" --from 1 --seeds 3 --without schemas,disks,after=15000"#) },
    // Cargo runs one of its commands at a time. Each search stands between two of them, so that it runs beside one.
    check("lints", Ci, "cargo clippy --locked $PACKAGES --all-targets -- -D warnings"),
    search("fixed-seeds", Ci, r#""$UNOPTIMISED/chronik-sim" --from 908927562000 --seeds 6 --without moves,sessions,shares,schemas,disks"#),
    search("disk-seeds", Ci, r#""$UNOPTIMISED/chronik-sim" --from 110 --seeds 5 --without one-disk-runs,shares,schemas,after=20000"#),
    search("mirror-seeds", Ci, r#""$UNOPTIMISED/chronik-sim" --from 100 --seeds 20 --without unmirrored-runs"#),
    Part { reads: &[".rustfmt.toml"], ..check("format", Ci, "cargo fmt --all --check") },
    search("single-faults-sample", Ci, r#""$UNOPTIMISED/chronik-sim" --single-faults sample"#),
    search("fault-pairs-sample", Ci, r#""$UNOPTIMISED/chronik-sim" --fault-pairs sample"#),
    check("doc-examples", Ci, "cargo test --locked --doc $PACKAGES"),
    Part { needs: &["deny"], reads: &[".deny.toml", "*Cargo.toml"], ..command("dependencies", Ci,
        r#""$CHRONIK_E2E_CACHE/deny/bin/cargo-deny" check --config .deny.toml --hide-inclusion-graph bans licenses sources"#) },
    // Links to private items work, because those are documented. The comments of keys are also printed, so their URLs stay plain.
    check("docs", Ci, "RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links -A rustdoc::bare_urls' \
        cargo doc --locked --workspace --no-deps --document-private-items --keep-going"),
    Part { reads: &["tests/workflows", ".github", ".ci"], ..command("workflows", Ci, "tests/workflows") },
    Part { checks: &["chronik-released"], ..command("released-copies", Ci,
        "cargo check --locked -p chronik-released --examples --tests --features copies") },
    Part { checks: &["chronik-bench", "chronik-e2e"], ..command("without-librdkafka", Full,
        "cargo clippy --locked -p chronik-bench -p chronik-e2e --no-default-features --all-targets -- -D warnings") },
    Part { needs: &["site", "node", "browser"], reads: &["*.md", "tests/site", "chronik-api/packaging/manual", "chronik-api/packaging/site"],
        ..command("site", Full, "tests/site") },
    Part { reads: &["tests/macos"], ..check("macos", Full, "tests/macos") },
    // The broker includes the source of the plug-in in C.
    Part { runs: &["chronik", "chronik-plugin-plain-c"], reads: &["tests/dependent", SQLITE], ..command("dependent", Full, "tests/dependent") },
    search("fixed-seeds-twice", Full, r#""$SEARCH/chronik-sim" --from 908927562000 --seeds 100 --twice --without moves,sessions,shares,schemas,disks"#),
    search("random-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 400"#),
    search("random-seeds-twice", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 60 --twice"#),
    search("random-disk-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 160 --twice --without one-disk-runs"#),
    search("random-store-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 160 --twice --without link-only-runs"#),
    search("random-mirror-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 80 --twice --without unmirrored-runs"#),
    search("random-librdkafka-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 120 --without java-only-runs"#),
    search("random-impaired-seeds", Full, r#""$SEARCH/chronik-sim" --seeds 1000000 --seconds 80 --without unimpaired-runs"#),
    Part { needs: &["sqlite"], reads: &[SQLITE], ..search("sqlite-seeds", Full, r#"make -B -C plugins/examples/sqlite CFLAGS=-O2 &&
        TMPDIR=/dev/shm "$SEARCH/chronik-sim" --engine plugins/examples/sqlite/sqlite.so --seeds 1000 --seconds 240"#) },
    search("single-faults", Full, r#""$SEARCH/chronik-sim" --single-faults pairs"#),
    search("fault-pairs", Full, r#""$SEARCH/chronik-sim" --fault-pairs all"#),
    search("all-single-faults", Named, r#""$SEARCH/chronik-sim" --single-faults all"#),
    Part { runs: &["chronik-fuzz"], ..search("fuzzing", Full, r#""$OPTIMISED/chronik-fuzz" --executions 1000000000 --seconds 240"#) },

    // The tests that read pages or other files outside their packages. They take seconds, so each file is an input.
    Part { reads: &["*"], ..part("pages", Quick, Rest(&[
        "chronik documentation::",
        "chronik packaging::",
        "chronik problems::table::",
        "chronik produced::the_commands_of_the_manual",
        "chronik-core crates::",
    ])) },
    Part { reads: &["*.md", "chronik-api/docs"], ..part("bench-pages", Ci, Rest(&["chronik-bench tests::the_commands_in_all_pages"])) },
    Part { reads: &["chronik-api/packaging/image"], ..part("image-tools", Quick, Rest(&["chronik image_tools::"])) },

    Part { load: Alone, needs: &["seaweedfs"], ..real("measurements", Named, 1, Tests(&[
        "chronik many_transactions::memory_and_the_time",
        "chronik http_writes::records_per_second",
        "chronik many_schemas::",
        "chronik registry_listener::look_ups",
        "chronik-e2e http::readers::a_thousand_idle",
        "chronik-e2e tiers::speed::",
        "chronik-schema avro::tests::speed::",
        "chronik-schema json_schema::tests::speed::",
        "chronik-schema protobuf::tests::speed::",
        "chronik-e2e validation::speed::",
    ])) },
    Part { load: Alone, needs: &["drives"], clients: &[], ..real("disks-speed", Named, 1, Tests(&["chronik drives::bandwidth::"])) },
    Part { load: Alone, needs: &["java"], clients: &[], ..real("mirror-speed", Named, 1, Tests(e2e!["mirror::speed::"])) },
    Part { optimised: true, ..long("many-commits", Full, Tests(&[
        "chronik many_commits::five_million",
        "chronik-core many_commits::five_million",
    ])) },
    Part { optimised: true, together: true, load: PerProcessor(1), reads: &["plugins/README.md"], ..long("plugin-checks", Full, Tests(&[
        "chronik plugin_check::a_project_begun",
        "chronik plugin_check::each_faulty_plugin",
        "chronik plugin_check::the_",
        "chronik plugin_check::wrong_repairs",
    ])) },
    Part { optimised: true, together: true, load: PerProcessor(1), needs: &["sqlite"], ..long("plugin-mutants", Full,
        Tests(&["chronik plugin_check::mutants::each_"])) },
    Part { clients: &["go"], ..real("plugin-in-go", Full, 1, Tests(&["chronik plugin_check::go::"])) },
    Part { optimised: true, together: true, load: PerProcessor(1), needs: &["sqlite"], ..long("sqlite-template", Full,
        Tests(&["chronik sqlite_template::"])) },
    long("long-simulations", Full, Tests(&[
        "chronik-core copies::enumeration::no_sequence_of_six",
        "chronik-sim runs::a_cluster_spares",
        "chronik-sim runs::a_few_runs",
        "chronik-sim runs::a_recovery_may_leave",
        "chronik-sim runs::another_storage_engine",
        "chronik-sim runs::clusters_survive_rollbacks",
        "chronik-sim runs::each_procedure_ends",
        "chronik-sim runs::further_disks",
        "chronik-sim runs::records_go_through",
        "chronik-sim runs::the_same_seed",
        "chronik-sim several_disks::tests::an_only_copy_survives",
    ])),
    long("long-tests", Ci, Tests(&[
        "chronik-sim lost_transactions_tests::",
        "chronik-sim restore::an_interrupted_restore",
        "chronik-sim runs::a_share_group", "chronik-sim runs::one_impaired",
        "chronik disks::",
        "chronik amplified::repeated_elements",
        "chronik-core copies::enumeration::earlier::",
        "chronik-core copies::enumeration::no_sequence_of_four",
        "chronik-core group::tests::random::the_state_matches_the_log",
        "chronik-core txn::tests::random::the_state_matches_the_log",
        "chronik-core metadata::cluster_tests::random_moves::",
        "chronik-core metadata::cluster_tests::simulation::",
        "chronik-core metadata::raft::simulation::random::",
        "chronik-core security::acl::tests::decisions_equal_those_of_a_model",
        "chronik-storage-segment faults::a_power_failure_at_any_operation",
        "chronik-storage-segment journal::durable_data_survives_power_failures",
        "chronik many_commits::",
        "chronik registry_listener::requests_beyond",
        "chronik sasl::passwords::a_right_password_gets_through",
        "chronik shadows::each_faulty_plugin_ends",
    ])),

    Part { optimised: true, load: PerProcessor(1), ..long("sequences", Ci, Tests(&["chronik accidents::sequences::fixed"])) },
    Part { optimised: true, load: PerProcessor(1), ..long("random-sequences", Full, Tests(&["chronik accidents::sequences::drawn"])) },
    part("backup-accidents", Ci, Tests(&["chronik accidents::backups::", "chronik accidents::lost_schemas::", "chronik accidents::topics::"])),
    // Each of their many calls waits for another process.
    Part { load: PerProcessor(1), ..part("isolated-engines", Ci, Tests(&[
        "chronik isolation::conformance::in_c::",
        "chronik isolation::conformance::with_segments::c15",
        "chronik isolation::conformance::with_segments::g0",
        "chronik isolation::conformance::with_segments::s07",
    ])) },
    part("isolated-plugins", Ci, Tests(&[
        "chronik isolation::faults::",
        "chronik isolation::kills::",
        "chronik isolation::reloads::",
    ])),
    part("repairs", Ci, Tests(&["chronik impaired::", "chronik repairs::", "chronik stuck_markers::"])),
    part("problems", Ci, Tests(&[
        "chronik problems::absent_nodes::",
        "chronik problems::clients::",
        "chronik problems::data_directory::",
        "chronik problems::expiry::",
        "chronik problems::internal_topics::",
        "chronik problems::lasting::",
        "chronik problems::losses::",
        "chronik problems::mirrors::",
        "chronik problems::queues::",
        "chronik problems::racks::",
        "chronik problems::rights::",
        "chronik problems::security::",
        "chronik problems::storage::",
        "chronik problems::tasks::",
    ])),
    Part { reads: &["chronik-api/docs/tutorial.md"], ..part("tutorial", Ci, Tests(&["chronik tutorial::"])) },
    Part { reads: GUIDE, ..part("guide", Full, Tests(&["chronik guide::"])) },
    part("store-accidents", Ci, Tests(&["chronik stores::"])),

    real("clients", Ci, 2, Tests(e2e!["clients::", "clients_admin::", "metrics::"])),
    Part { clients: &["node", "go"], ..real("log-kinds-sample", Ci, 3, Tests(e2e!["clients_logs::sample"])) },
    real("groups", Ci, 3, Tests(e2e!["clients_groups::"])),
    real("cluster", Ci, 1, Tests(e2e!["cluster::", "kills::", "broken_disk::", "handing_over::", "restarts::"])),
    Part { variables: GRPC, ..real("cluster-grpc", Full, 1, Again(FIRST_CLUSTER)) },
    Part { variables: QUIC, ..real("cluster-quic", Full, 1, Again(FIRST_CLUSTER)) },
    Part { needs: &["grpc", "nginx"], clients: &[], reads: &["transports/grpc/README.md"], ..real("grpc", Ci, 1, Tests(e2e!["grpc::"])) },
    real("transactions", Ci, 1, Tests(e2e!["transactions::"])),
    Part { clients: WITH_PROMETHEUS, ..real("mistakes", Ci, 3, Tests(e2e!["mistakes::"])) },
    Part { needs: &["http", "haproxy"], clients: &[], reads: &["chronik-api/docs/http.md"], ..real("http", Ci, 1, Tests(e2e!["http::"])) },
    Part { clients: &[], ..real("console-logins", Ci, 2, Tests(e2e!["console::logins::", "console::changes::each_change_", "console::changes::what_destroys_",
        "console::sessions::logouts_", "console::records::nothing_is_sent_", "console::access::exactly_", "console::access::a_password_",
        "console::names::", "console::rights::each_", "console::views::two_users_", "console::views::polling_"])) },
    real("logins", Ci, 1, Tests(e2e!["clients_sasl::"])),
    Part { needs: &["kerberos"], clients: &["kcat"], ..real("kerberos-sample", Ci, 3, Tests(e2e!["kerberos::logins::commands_"])) },
    Part { needs: &["kerberos", "kafka"], clients: &["kcat", "go", "java"], reads: &[KAFKA_SCRIPT, "chronik-core/config/src/kerberos_rules/names.tsv"],
        ..real("kerberos", Full, 1, Tests(e2e!["kerberos::", "mirror::kerberos::"])) },
    real("validation", Full, 1, Tests(e2e!["validation::"])),
    Part { needs: &["schemas"], clients: &[], reads: &["chronik-api/docs/schemas.md"], ..real("schema-clients", Full, 1,
        Tests(e2e!["clients_schemas::"])) },
    Part { needs: &["avro", "oracles"], ..long("schema-oracles", Full, Tests(e2e!["schema_oracles::"])) },
    real("tls", Full, 1, Tests(e2e!["clients_tls::"])),
    real("chaos", Full, 1, Tests(CHAOS)),
    Part { variables: GRPC, ..real("chaos-grpc", Full, 1, Again(CHAOS)) },
    Part { variables: QUIC, ..real("chaos-quic", Full, 1, Again(CHAOS)) },
    real("impaired-nodes", Full, 1, Tests(e2e!["impaired::", "healthy::"])),
    real("cluster-groups", Full, 2, Tests(e2e!["cluster_groups::"])),
    real("share-groups", Full, 2, Tests(e2e!["share_groups::"])),
    Part { needs: &["quix"], ..real("streams", Full, 1, Tests(e2e!["streams::", "streams_groups::"])) },
    real("kafka-tools", Full, 2, Tests(e2e!["java_tools::", "connect::"])),
    Part { needs: &["java"], together: true, variables: KAFKA, reads: &[KAFKA_SCRIPT], ..long("commands-on-kafka", Full, Again(&[
        "chronik client_list::the_command_says",
        "chronik command_line::a_group_reads",
        "chronik command_line::crlf_",
        "chronik command_line::records_are_deleted",
        "chronik command_line::topics_",
        "chronik consume::",
        "chronik everyday::",
        "chronik long_lists::groups_have",
        "chronik long_lists::topics_have",
        "chronik produced::",
        "chronik records_by_command::",
    ])) },
    real("cluster-admin", Full, 1, Tests(e2e!["cluster_admin::"])),
    Part { clients: WITH_PROMETHEUS, ..real("changing-transports", Full, 2, Tests(e2e!["changing_transports::"])) },
    Part { clients: &[], ..real("bench-cluster", Full, 1, Tests(e2e!["bench_cluster::"])) },
    real("engines", Full, 1, Tests(e2e!["changing_engines::", "plugins::"])),
    real("compaction", Full, 2, Tests(e2e!["compaction::"])),
    Part { clients: WITH_PROMETHEUS, ..real("disks", Full, 2, Tests(e2e!["full_disk::", "power_cuts::"])) },
    real("several-disks", Full, 1, Tests(e2e!["several_disks::faults::", "several_disks::moves::", "several_disks::only_copies::"])),
    Part { needs: &["kafka", "java"], clients: &[], reads: &[KAFKA_SCRIPT],
        ..real("log-dirs-tools", Full, 1, Tests(e2e!["several_disks::kafka_tools::"])) },
    Part { needs: &["drives", "releases"], clients: &[], ..real("drives-downgrade", Full, 1, Tests(&["chronik drives::earlier_release::"])) },
    Part { needs: &["drives"], clients: &[], ..real("drives", Full, 1, Tests(&["chronik drives::"])) },
    real("faults-on-demand", Full, 2, Tests(e2e!["clients_faults::"])),
    real("procedures", Full, 2, Tests(e2e!["procedures::"])),
    real("backup", Full, 2, Tests(e2e!["backup::"])),
    Part { needs: &["seaweedfs"], reads: &["chronik-api/docs/tiered-storage.md"], ..real("tiers", Full, 2, Tests(e2e!["tiers::"])) },
    Part { needs: &["minio", "azurite"], ..real("other-stores", Full, 1, Tests(e2e!["other_stores::"])) },
    Part { needs: &["seaweedfs"], ..real("via-store", Full, 1, Tests(e2e!["via_store::writers_", "via_store::a_compacted_", "via_store::transactions_"])) },
    real("main-job", Full, 1, Tests(e2e!["main_job::"])),
    Part { needs: &["prometheus", "helm"], reads: &[CHART], ..real("monitoring", Full, 1, Tests(e2e!["monitoring::"])) },
    Part { needs: &["node", "browser", "firefox"], ..real("browser", Full, 1, Tests(e2e!["browser::"])) },
    Part { needs: &["node", "browser", "haproxy"], ..real("console", Full, 1, Tests(e2e!["console::"])) },
    Part { needs: &["helm", "manifests", "released_charts"], clients: &[], reads: &[CHART, "chronik-api/docs/configuration-keys.md"],
        ..real("rendered-chart", Full, 2, Tests(e2e!["chart::rendered::"])) },
    Part { needs: &["helm", "manifests", "namespaces", "kubernetes", "released_charts"], reads: &[CHART],
        ..real("chart", Full, 1, Tests(e2e!["chart::"])) },
    Part { needs: &["debian"], together: true, reads: PACKAGED, ..real("packages", Full, 1, Tests(e2e!["packages::"])) },
    Part { needs: &["debian", "containers"], together: true, wrapper: Some("tests/e2e/with-image"), reads: PACKAGED,
        ..real("image", Full, 1, Tests(e2e!["image::"])) },
    Part { needs: &["java", "faust", "flink", "iceberg"], reads: &["chronik-api/docs/tables.md"],
        ..real("applications", Full, 1, Tests(e2e!["applications::"])) },
    Part { needs: &["releases"], ..real("upgrade", Full, 1, Tests(&["chronik-e2e upgrade::"])) },
    Part { needs: MIRROR_TOOLS, reads: &[KAFKA_SCRIPT], ..real("mirror-traps", Full, 1, Tests(e2e!["mirror::traps::"])) },
    Part { needs: MIRROR_TOOLS, reads: &[KAFKA_SCRIPT, "chronik-api/docs/mirror.md"],
        ..real("mirror-rehearsal", Full, 1, Tests(e2e!["mirror::rehearsal::", "mirror::maker::"])) },

    Part { load: PerProcessor(2), ..part("tools", Ci, Rest(TOOLS)) },
    // It needs the program `script`, which not all systems have.
    part("terminal", Ci, Tests(&["chronik signals::sighup_reloads_in_a_terminal"])),
    Part { reads: &["*Cargo.toml"], ..part("workspace", Ci, Rest(&["chronik-runner workspace::"])) },
    part("properties", Full, Again(&["chronik-proto-kafka", "chronik-core metadata::controller_tests::random::"])),
    part("simulator", Quick, Rest(&["chronik-sim"])),
    Part { together: true, ..part("c-plugins", Quick, Rest(&["chronik-plugin-host", "chronik-plugin-plain-c"])) },
    part("transports", Quick, Rest(&["chronik-link-grpc", "chronik-link-quic", "chronik-link-tcp"])),
    part("broker", Quick, Rest(&["chronik"])),
    part("libraries", Quick, Rest(&["*"])),

    // Parts that run alone wait for all commands, so they stand at the end.
    // A round trip has up to six JVMs, and its clients time out without a processor of their own.
    Part { load: Alone, needs: MIRROR_TOOLS, reads: &[KAFKA_SCRIPT], ..real("mirror-from-kafka", Full, 1, Tests(e2e!["mirror::"])) },
    // Kafka and 13 clients run at the same time.
    Part { load: Alone, needs: &["kafka"], clients: READERS, reads: &[KAFKA_SCRIPT], ..real("log-kinds", Full, 1, Tests(e2e!["clients_logs::"])) },
    // These measure times.
    Part { load: Alone, needs: &["namespaces"], clients: &["prometheus"], ..real("transport-limits", Full, 1, Tests(e2e!["transport_limits::"])) },
    Part { load: Alone, ..real("disk-limits", Full, 1, Tests(e2e!["several_disks::limits::"])) },
    Part { load: Alone, needs: &["seaweedfs"], clients: &[], ..real("via-store-counters", Full, 1, Tests(e2e!["via_store::counters::"])) },
    Part { load: Alone, needs: &["node", "browser"], clients: &[], ..real("console-scale", Full, 1, Tests(e2e!["console_scale::"])) },
    Part { load: Alone, ..real("failover", Full, 1, Tests(e2e!["failover::"])) },
    // It takes all processor time. Beside other clusters, nodes would wait for a processor until they are fenced.
    Part { load: Alone, clients: &[], ..real("full-load", Full, 1, Tests(e2e!["full_load::"])) },
    // Beside other tests, healthy nodes could be fenced, and the work would not be steady.
    Part { load: Alone, limit: Duration::from_mins(30), needs: &["seaweedfs"], ..real("large", Full, 1, Tests(e2e!["large::"])) },
    Part { load: Alone, limit: Duration::from_mins(45), clients: &[], ..real("aging", Named, 1, Tests(e2e!["aging::"])) },
    // It builds and searches a copy of the source, with all processors.
    Part { load: Alone, limit: Duration::from_hours(24), resumes: true, ..check("mutants", Named,
        r#""$UNOPTIMISED/chronik-sim" --mutants="$PREFIXES" --passes "$PASSES" --starts 1 --seeds 3000"#) },
    // It has its own directory, so that its build runs beside other parts. Its tests take all processors.
    Part { load: Alone, build: Some(PORTABLE_BUILD), ..check("portable", Full,
        r#"CARGO_TARGET_DIR="$TARGET_DIRECTORY/portable" CARGO_INCREMENTAL=0 tests/run --quick --portable $AGAIN"#) },
];
