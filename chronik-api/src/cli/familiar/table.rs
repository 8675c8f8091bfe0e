//! The commands and options of rpk and of Kafka's scripts, each with chronik's. Errors and the manual print these texts.

/// Something that users do.
pub struct Job {
    /// The words behind `rpk`.
    pub rpk: &'static [&'static str],
    /// A script, with the words that select the job.
    pub kafka: &'static [&'static str],
    pub own: &'static str,
}

/// An option of other tools that chronik's commands lack.
pub struct OtherOption {
    /// The beginnings of chronik's commands. If there is none, all commands that connect to a cluster.
    pub commands: &'static [&'static str],
    pub other: &'static [&'static str],
    pub own: &'static str,
}

type Words = &'static [&'static str];

const fn job(rpk: Words, kafka: Words, own: &'static str) -> Job {
    Job { rpk, kafka, own }
}

const fn option(commands: Words, other: Words, own: &'static str) -> OtherOption {
    OtherOption { commands, other, own }
}

const THE_SCRIPT: &str = "chronik has no such command. Kafka's script works with its brokers";

pub const JOBS: &[Job] = &[
    // Records
    job(&["topic produce"], &["kafka-console-producer.sh"], "`chronik produce TOPIC`"),
    job(&["topic consume"], &["kafka-console-consumer.sh"], "`chronik consume TOPIC --from-beginning`"),
    job(&[], &["kafka-console-share-consumer.sh"], "`chronik consume TOPIC --share-group GROUP`"),
    // Topics
    job(&["topic create"], &["kafka-topics.sh --create"], "`chronik topic create TOPIC`"),
    job(&["topic list", "topic ls"], &["kafka-topics.sh --list"], "`chronik topic list`"),
    job(
        &["topic describe", "topic info", "cluster partitions list", "cluster partitions move-status"],
        &["kafka-topics.sh --describe", "kafka-configs.sh --describe --entity-type topics", "kafka-get-offsets.sh"],
        "`chronik topic describe TOPIC`",
    ),
    job(
        &["topic alter-config"],
        &[
            "kafka-configs.sh --alter --entity-type topics",
            "kafka-topics.sh --alter --config",
            "kafka-topics.sh --alter --delete-config",
        ],
        "`chronik topic configure TOPIC NAME=VALUE`",
    ),
    job(&["topic add-partitions"], &["kafka-topics.sh --alter"], "`chronik topic add-partitions TOPIC --total NUMBER`"),
    job(
        &["topic trim-prefix", "topic trim"],
        &["kafka-delete-records.sh"],
        "`chronik topic delete-records TOPIC --before-offset OFFSET`",
    ),
    job(&["topic delete"], &["kafka-topics.sh --delete"], "`chronik topic delete TOPIC`"),
    job(&["cluster logdirs"], &["kafka-log-dirs.sh"], "`chronik topic list --sizes` or `chronik disk list`"),
    job(&["topic describe-storage"], &[], "`chronik remote status TOPIC`"),
    // Groups
    job(
        &["group list", "group ls"],
        &[
            "kafka-consumer-groups.sh --list",
            "kafka-share-groups.sh --list",
            "kafka-streams-groups.sh --list",
            "kafka-groups.sh --list",
        ],
        "`chronik group list`",
    ),
    job(
        &["group describe"],
        &[
            "kafka-consumer-groups.sh --describe",
            "kafka-share-groups.sh --describe",
            "kafka-streams-groups.sh --describe",
        ],
        "`chronik group describe GROUP`. `chronik group list --lags` shows all groups",
    ),
    job(
        &["group seek"],
        &[
            "kafka-consumer-groups.sh --reset-offsets",
            "kafka-share-groups.sh --reset-offsets",
            "kafka-streams-groups.sh --reset-offsets",
        ],
        "`chronik group reset-offsets GROUP --to-start --dry-run`. Without `--dry-run`, it changes the offsets",
    ),
    job(&[], &["kafka-consumer-groups.sh --reset-offsets --export"], "`chronik group export-offsets GROUP`"),
    job(
        &["group offset-delete"],
        &[
            "kafka-consumer-groups.sh --delete-offsets",
            "kafka-share-groups.sh --delete-offsets",
            "kafka-streams-groups.sh --delete-offsets",
        ],
        "`chronik group delete-offsets GROUP --topic TOPIC`",
    ),
    job(
        &["group delete"],
        &["kafka-consumer-groups.sh --delete", "kafka-share-groups.sh --delete", "kafka-streams-groups.sh --delete"],
        "`chronik group delete GROUP`",
    ),
    job(&[], &["kafka-configs.sh --entity-type groups"], "`chronik group configure GROUP NAME=VALUE`"),
    // Transactions
    job(&["cluster txn list"], &["kafka-transactions.sh list"], "`chronik transaction list`"),
    job(&["cluster txn describe"], &["kafka-transactions.sh describe"], "`chronik transaction describe ID`"),
    job(&[], &["kafka-transactions.sh abort"], "`chronik transaction abort ID`"),
    // Schemas
    job(&["registry subject list", "registry schema list"], &[], "`chronik schema list`"),
    job(&["registry schema get"], &[], "`chronik schema get SUBJECT`"),
    job(&["registry schema create"], &[], "`chronik schema register SUBJECT FILE`"),
    job(&["registry schema check-compatibility"], &[], "`chronik schema check SUBJECT FILE`"),
    job(&["registry schema delete"], &[], "`chronik schema delete SUBJECT --version NUMBER`"),
    job(&["registry subject delete"], &[], "`chronik schema delete SUBJECT`"),
    job(&["registry compatibility-level", "registry mode"], &[], "`chronik schema configure SUBJECT`"),
    // Users, rights and quotas
    job(
        &["security user create", "security user update", "acl user create", "acl user update"],
        &["kafka-configs.sh --alter --entity-type users"],
        "`chronik user create NAME`, which also changes a password",
    ),
    job(
        &["security user list", "acl user list"],
        &["kafka-configs.sh --describe --entity-type users"],
        "`chronik user list`",
    ),
    job(&["security user delete", "acl user delete"], &[], "`chronik user delete NAME`"),
    job(
        &["security acl create", "acl create"],
        &["kafka-acls.sh --add"],
        "`chronik acl add --principal NAME --operation OPERATION --topic TOPIC`",
    ),
    job(&["security acl list", "acl list"], &["kafka-acls.sh --list"], "`chronik acl list`"),
    job(
        &["security acl delete", "acl delete"],
        &["kafka-acls.sh --remove"],
        "`chronik acl remove --principal NAME --topic TOPIC`",
    ),
    job(
        &["cluster quotas alter"],
        &["kafka-configs.sh --alter --entity-type clients", "kafka-configs.sh --alter --entity-type users"],
        "`chronik quota set WHO --produce BYTES` or `chronik quota remove WHO`",
    ),
    job(
        &["cluster quotas describe"],
        &["kafka-configs.sh --describe --entity-type clients", "kafka-configs.sh --describe --entity-type users"],
        "`chronik quota list`",
    ),
    // Clusters
    job(
        &["cluster info", "cluster metadata"],
        &["kafka-metadata-quorum.sh describe", "kafka-cluster.sh cluster-id"],
        "`chronik cluster status`",
    ),
    job(&["cluster health"], &[], "`chronik cluster health`"),
    job(
        &["redpanda admin brokers list"],
        &["kafka-broker-api-versions.sh", "kafka-cluster.sh list-endpoints"],
        "`chronik broker list`",
    ),
    job(&["cluster connections"], &[], "`chronik client list`"),
    job(
        &["cluster config get", "cluster config list", "cluster config export"],
        &["kafka-configs.sh --describe --entity-type brokers"],
        "`chronik broker describe NODE --all`",
    ),
    job(
        &["cluster config set", "cluster config edit"],
        &["kafka-configs.sh --alter --entity-type brokers"],
        "`chronik broker configure NAME=VALUE`",
    ),
    job(
        &["cluster maintenance"],
        &[],
        "`chronik cluster health --can-stop NODE`, then stop the node. It hands its partitions over by itself",
    ),
    job(&["cluster brokers decommission", "redpanda admin brokers decommission"], &[], "`chronik cluster drain NODE`"),
    job(&["redpanda admin brokers recommission"], &[], "`chronik cluster drain NODE --cancel`"),
    job(&[], &["kafka-cluster.sh unregister"], "`chronik cluster unregister NODE`"),
    job(&[], &["kafka-metadata-quorum.sh add-controller"], "`chronik cluster add-voter NODE`"),
    job(&[], &["kafka-metadata-quorum.sh remove-controller"], "`chronik cluster remove-voter NODE`"),
    job(&["cluster partitions balance", "cluster partitions balancer-status"], &[], "`chronik cluster rebalance`"),
    job(
        &["cluster partitions move"],
        &["kafka-reassign-partitions.sh"],
        "`chronik cluster rebalance`, `chronik cluster drain NODE` or `chronik topic replicas TOPIC NUMBER`. For single \
         partitions, use `kafka-reassign-partitions.sh`",
    ),
    job(&[], &["kafka-features.sh describe"], "`chronik cluster upgrade`"),
    job(&[], &["kafka-features.sh upgrade"], "`chronik cluster upgrade --finalize`"),
    job(&["debug bundle", "debug remote-bundle"], &[], "`chronik cluster bundle`"),
    job(&["cluster self-test"], &[], "`chronik cluster check-links` and `chronik bench storage`"),
    // One machine
    job(&["redpanda start"], &["kafka-server-start.sh"], "`chronik serve --config FILE`"),
    job(&[], &["kafka-server-stop.sh"], "send SIGTERM to the broker"),
    job(
        &[],
        &["kafka-storage.sh"],
        "a broker formats its directories itself. `chronik serve --bootstrap` on all voters creates a cluster",
    ),
    job(&["redpanda check"], &[], "`chronik config check --config FILE`"),
    job(&["container"], &[], "`chronik dev --nodes NUMBER`"),
    job(&[], &["kafka-dump-log.sh"], "`chronik log dump PATH`"),
    job(&[], &["kafka-producer-perf-test.sh"], "`chronik bench produce`"),
    job(&[], &["kafka-consumer-perf-test.sh"], "`chronik bench consume`"),
    job(&[], &["kafka-e2e-latency.sh"], "`chronik bench latency`"),
    job(&[], &["connect-mirror-maker.sh", "kafka-mirror-maker.sh"], "`chronik mirror run --from HOST:PORT`"),
    job(&["profile create"], &[], "`chronik profile create NAME --bootstrap HOST:PORT`"),
    job(&["profile set", "profile edit"], &[], "`chronik profile create NAME --bootstrap HOST:PORT --replace`"),
    job(&["profile list", "profile print", "profile current"], &[], "`chronik profile list`"),
    job(&["profile use"], &[], "`chronik profile use NAME`"),
    job(&["profile clear"], &[], "`chronik profile use --none`"),
    job(&["profile delete"], &[], "`chronik profile delete NAME`"),
    job(&["generate shell-completion"], &[], "`chronik completions SHELL`"),
    job(&["version"], &[], "`chronik --version`"),
    job(&[], &["kafka-leader-election.sh", "kafka-delegation-tokens.sh"], THE_SCRIPT),
];

pub const OPTIONS: &[OtherOption] = &[
    option(
        &[],
        &["--brokers", "--broker-list", "--zookeeper"],
        "`--bootstrap HOST:PORT`, with the address of a broker",
    ),
    option(&[], &["-X"], "`--bootstrap HOST:PORT`, `--user NAME`, `--tls` or `--profile NAME`"),
    option(&[], &["--consumer.config", "--producer.config"], "`--command-config FILE`"),
    option(&["user create", "user rotate"], &["--password", "--new-password", "-p"], "`--new-password-file FILE`"),
    option(&[], &["--password"], "`--password-file FILE`"),
    option(&[], &["--sasl-mechanism"], "`--mechanism NAME`"),
    option(&[], &["--tls-enabled", "--tls-truststore"], "`--tls` or `--ca FILE`"),
    option(&["topic", "group", "cluster", "acl", "user"], &["--format"], "`--json`"),
    option(&["topic", "produce"], &["--topic"], "the name of the topic, without an option"),
    option(&["group"], &["--group"], "the name of the group, without an option"),
    option(&["topic add-partitions"], &["--num", "-n", "--partitions"], "`--total NUMBER`, with the number afterwards"),
    option(&["topic configure"], &["--set", "--add-config"], "NAME=VALUE, without an option"),
    option(&["topic configure"], &["--delete", "--delete-config"], "`--reset NAME`"),
    option(&["topic delete-records"], &["--offset"], "`--before-offset OFFSET`"),
    option(&["produce"], &["--property"], "`--key-separator TEXT`, `--header NAME=VALUE` or `--null-marker TEXT`"),
    option(&["consume"], &["--property"], "`--format '%k %v\\n'` or `--json`"),
    option(&["consume"], &["--num"], "`--max-messages NUMBER`"),
    option(&["consume"], &["--include"], "`--regex`"),
    option(&["consume"], &["--use-schema-registry"], "`--decode`"),
    option(&["group describe"], &["--all-groups"], "`chronik group list --lags`"),
    option(
        &["group describe"],
        &["--members", "--offsets", "--state"],
        "no option. The command shows the state, the members and the offsets",
    ),
    option(
        &["group reset-offsets"],
        &["--to-current"],
        "no reset, since a group keeps its offsets. `chronik group export-offsets GROUP` prints them",
    ),
    option(
        &["group reset-offsets"],
        &["--to", "--to-earliest", "--to-latest"],
        "`--to-start`, `--to-end` or `--to-time TIME`",
    ),
    option(&["group reset-offsets"], &["--to-datetime", "--by-duration"], "`--to-time TIME`"),
    option(&["group reset-offsets"], &["--shift-by"], "`--back NUMBER` or `--forward NUMBER`"),
    option(&["group reset-offsets"], &["--topics", "--all-topics"], "`--topic TOPIC` for each topic, or none for all"),
    option(&["group reset-offsets"], &["--execute"], "no option. Without `--dry-run`, the command changes the offsets"),
    option(&["acl add", "acl remove"], &["--allow-principal"], "`--principal NAME`"),
    option(&["acl add", "acl remove"], &["--deny-principal"], "`--principal NAME --deny`"),
    option(&["acl"], &["--resource-pattern-type"], "`--prefixed` for prefixes"),
];
