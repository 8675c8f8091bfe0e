//! Tests that all of Kafka's broker configurations are recognized.

mod advice;

use super::*;

/// All keys of Kafka 4.4, except those for its own tests.
const NAMES: &str = "\
    add.partitions.to.txn.retry.backoff.max.ms add.partitions.to.txn.retry.backoff.ms advertised.listeners \
    alter.config.policy.class.name alter.log.dirs.replication.quota.window.num \
    alter.log.dirs.replication.quota.window.size.seconds authorizer.class.name auto.create.topics.enable \
    auto.leader.rebalance.enable background.threads broker.heartbeat.interval.ms broker.id broker.rack \
    broker.session.timeout.ms client.quota.callback.class compression.gzip.level compression.lz4.level \
    compression.type compression.zstd.level config.providers connection.failed.authentication.delay.ms \
    connections.max.idle.ms connections.max.reauth.ms controlled.shutdown.enable controller.listener.names \
    controller.performance.always.log.threshold.ms controller.performance.sample.period.ms \
    controller.quorum.append.linger.ms controller.quorum.auto.join.enable controller.quorum.bootstrap.servers \
    controller.quorum.election.backoff.max.ms controller.quorum.election.timeout.ms controller.quorum.fetch.max.bytes \
    controller.quorum.fetch.snapshot.max.bytes controller.quorum.fetch.timeout.ms controller.quorum.request.timeout.ms \
    controller.quorum.retry.backoff.ms controller.quorum.voters controller.quota.window.num \
    controller.quota.window.size.seconds controller.socket.timeout.ms cordoned.log.dirs create.topic.policy.class.name \
    default.replication.factor delegation.token.expiry.check.interval.ms delegation.token.expiry.time.ms \
    delegation.token.max.lifetime.ms delegation.token.secret.key delete.records.purgatory.purge.interval.requests \
    delete.topic.enable early.start.listeners errors.deadletterqueue.auto.create.topics.enable \
    errors.deadletterqueue.topic.name.prefix fetch.max.bytes fetch.purgatory.purge.interval.requests \
    follower.fetch.last.tiered.offset.enable group.consumer.assignment.interval.ms \
    group.consumer.assignor.offload.enable group.consumer.assignors group.consumer.heartbeat.interval.ms \
    group.consumer.max.assignment.interval.ms group.consumer.max.heartbeat.interval.ms \
    group.consumer.max.session.timeout.ms group.consumer.max.size group.consumer.migration.policy \
    group.consumer.min.assignment.interval.ms group.consumer.min.heartbeat.interval.ms \
    group.consumer.min.session.timeout.ms group.consumer.regex.refresh.interval.ms group.consumer.session.timeout.ms \
    group.coordinator.append.linger.ms group.coordinator.background.threads group.coordinator.cached.buffer.max.bytes \
    group.coordinator.rebalance.protocols group.coordinator.threads group.initial.rebalance.delay.ms \
    group.max.session.timeout.ms group.max.size group.min.session.timeout.ms group.share.assignment.interval.ms \
    group.share.assignor.offload.enable group.share.assignors group.share.delivery.count.limit \
    group.share.dlq.manager.class.name group.share.heartbeat.interval.ms group.share.initialize.retry.interval.ms \
    group.share.max.assignment.interval.ms group.share.max.delivery.count.limit group.share.max.heartbeat.interval.ms \
    group.share.max.partition.max.record.locks group.share.max.record.lock.duration.ms \
    group.share.max.session.timeout.ms group.share.max.share.sessions group.share.max.size \
    group.share.min.assignment.interval.ms group.share.min.delivery.count.limit group.share.min.heartbeat.interval.ms \
    group.share.min.partition.max.record.locks group.share.min.record.lock.duration.ms \
    group.share.min.session.timeout.ms group.share.partition.max.record.locks group.share.persister.class.name \
    group.share.record.lock.duration.ms group.share.session.timeout.ms group.streams.acceptable.recovery.lag \
    group.streams.assignment.interval.ms group.streams.assignor.offload.enable group.streams.assignors \
    group.streams.heartbeat.interval.ms group.streams.initial.rebalance.delay.ms \
    group.streams.max.assignment.interval.ms group.streams.max.heartbeat.interval.ms \
    group.streams.max.session.timeout.ms group.streams.max.size group.streams.max.standby.replicas \
    group.streams.max.warmup.replicas group.streams.min.assignment.interval.ms group.streams.min.heartbeat.interval.ms \
    group.streams.min.session.timeout.ms group.streams.min.task.offset.interval.ms group.streams.num.standby.replicas \
    group.streams.num.warmup.replicas group.streams.rack.aware.assignment.tags group.streams.session.timeout.ms \
    group.streams.task.offset.interval.ms group.streams.topology.description.plugin.class \
    initial.broker.registration.timeout.ms inter.broker.listener.name kafka.metrics.polling.interval.secs \
    kafka.metrics.reporters leader.imbalance.check.interval.seconds listener.security.protocol.map listeners \
    log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size log.cleaner.delete.retention.ms log.cleaner.enable \
    log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size log.cleaner.io.max.bytes.per.second \
    log.cleaner.max.compaction.lag.ms log.cleaner.min.cleanable.ratio log.cleaner.min.compaction.lag.ms \
    log.cleaner.threads log.cleanup.policy log.dir log.dir.failure.timeout.ms log.dirs log.flush.interval.messages \
    log.flush.interval.ms log.flush.offset.checkpoint.interval.ms log.flush.scheduler.interval.ms \
    log.flush.start.offset.checkpoint.interval.ms log.index.interval.bytes log.index.size.max.bytes \
    log.initial.task.delay.ms log.local.retention.bytes log.local.retention.ms log.message.timestamp.after.max.ms \
    log.message.timestamp.before.max.ms log.message.timestamp.type log.preallocate log.remote.copy.lag.bytes \
    log.remote.copy.lag.ms log.retention.bytes log.retention.check.interval.ms log.retention.hours \
    log.retention.minutes log.retention.ms log.roll.hours log.roll.jitter.hours log.roll.jitter.ms log.roll.ms \
    log.segment.bytes log.segment.delete.delay.ms max.connection.creation.rate max.connections max.connections.per.ip \
    max.connections.per.ip.overrides max.decompressed.message.bytes max.incremental.fetch.session.cache.slots \
    max.request.partition.size.limit message.max.bytes metadata.log.dir \
    metadata.log.max.record.bytes.between.snapshots metadata.log.max.snapshot.interval.ms metadata.log.segment.bytes \
    metadata.log.segment.ms metadata.max.idle.interval.ms metadata.max.retention.bytes metadata.max.retention.ms \
    metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms min.insync.replicas node.id \
    num.io.threads num.network.threads num.partitions num.recovery.threads.per.data.dir \
    num.replica.alter.log.dirs.threads num.replica.fetchers offset.metadata.max.bytes offsets.commit.timeout.ms \
    offsets.load.buffer.size offsets.retention.check.interval.ms offsets.retention.minutes \
    offsets.topic.compression.codec offsets.topic.num.partitions offsets.topic.replication.factor \
    offsets.topic.segment.bytes principal.builder.class process.roles producer.id.expiration.check.interval.ms \
    producer.id.expiration.ms producer.purgatory.purge.interval.requests queued.max.request.bytes queued.max.requests \
    quota.window.num quota.window.size.seconds remote.fetch.max.wait.ms remote.list.offsets.request.timeout.ms \
    remote.log.index.file.cache.total.size.bytes remote.log.index.file.cache.ttl.ms \
    remote.log.manager.copier.thread.pool.size remote.log.manager.copy.max.bytes.per.second \
    remote.log.manager.copy.quota.window.num remote.log.manager.copy.quota.window.size.seconds \
    remote.log.manager.expiration.thread.pool.size remote.log.manager.fetch.max.bytes.per.second \
    remote.log.manager.fetch.quota.window.num remote.log.manager.fetch.quota.window.size.seconds \
    remote.log.manager.follower.thread.pool.size remote.log.manager.task.interval.ms \
    remote.log.manager.task.retry.backoff.max.ms remote.log.manager.task.retry.backoff.ms \
    remote.log.manager.task.retry.jitter remote.log.manager.thread.pool.size \
    remote.log.metadata.custom.metadata.max.bytes remote.log.metadata.manager.class.name \
    remote.log.metadata.manager.class.path remote.log.metadata.manager.impl.prefix \
    remote.log.metadata.manager.listener.name remote.log.reader.max.pending.tasks remote.log.reader.threads \
    remote.log.storage.manager.class.name remote.log.storage.manager.class.path remote.log.storage.manager.impl.prefix \
    remote.log.storage.system.enable replica.fetch.backoff.ms replica.fetch.max.bytes replica.fetch.min.bytes \
    replica.fetch.response.max.bytes replica.fetch.wait.max.ms replica.high.watermark.checkpoint.interval.ms \
    replica.lag.time.max.ms replica.selector.class replica.socket.receive.buffer.bytes replica.socket.timeout.ms \
    replication.quota.window.num replication.quota.window.size.seconds request.timeout.ms \
    sasl.client.callback.handler.class sasl.enabled.mechanisms sasl.jaas.config sasl.kerberos.kinit.cmd \
    sasl.kerberos.min.time.before.relogin sasl.kerberos.principal.to.local.rules sasl.kerberos.service.name \
    sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor sasl.login.callback.handler.class \
    sasl.login.class sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds \
    sasl.login.refresh.min.period.seconds sasl.login.refresh.window.factor sasl.login.refresh.window.jitter \
    sasl.login.retry.backoff.max.ms sasl.login.retry.backoff.ms sasl.mechanism.controller.protocol \
    sasl.mechanism.inter.broker.protocol sasl.oauthbearer.allow.unverified.audience \
    sasl.oauthbearer.allow.unverified.issuer sasl.oauthbearer.assertion.algorithm sasl.oauthbearer.assertion.claim.aud \
    sasl.oauthbearer.assertion.claim.exp.seconds sasl.oauthbearer.assertion.claim.iss \
    sasl.oauthbearer.assertion.claim.jti.include sasl.oauthbearer.assertion.claim.nbf.seconds \
    sasl.oauthbearer.assertion.claim.sub sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file \
    sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.assertion.template.file \
    sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret \
    sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience sasl.oauthbearer.expected.issuer \
    sasl.oauthbearer.jwks.endpoint.refresh.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms \
    sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.url \
    sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.scope \
    sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name sasl.oauthbearer.token.endpoint.url \
    sasl.server.callback.handler.class sasl.server.max.receive.size security.inter.broker.protocol security.providers \
    server.max.startup.time.ms share.coordinator.append.linger.ms share.coordinator.cached.buffer.max.bytes \
    share.coordinator.cold.partition.snapshot.interval.ms share.coordinator.load.buffer.size \
    share.coordinator.snapshot.update.records.per.snapshot share.coordinator.state.topic.compression.codec \
    share.coordinator.state.topic.min.isr share.coordinator.state.topic.num.partitions \
    share.coordinator.state.topic.prune.interval.ms share.coordinator.state.topic.replication.factor \
    share.coordinator.state.topic.segment.bytes share.coordinator.threads share.coordinator.write.timeout.ms \
    share.fetch.purgatory.purge.interval.requests socket.connection.setup.timeout.max.ms \
    socket.connection.setup.timeout.ms socket.listen.backlog.size socket.receive.buffer.bytes socket.request.max.bytes \
    socket.send.buffer.bytes ssl.allow.dn.changes ssl.allow.san.changes ssl.cipher.suites ssl.client.auth \
    ssl.enabled.protocols ssl.endpoint.identification.algorithm ssl.engine.factory.class ssl.key.password \
    ssl.keymanager.algorithm ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.location \
    ssl.keystore.password ssl.keystore.type ssl.principal.mapping.rules ssl.protocol ssl.provider \
    ssl.secure.random.implementation ssl.trustmanager.algorithm ssl.truststore.certificates ssl.truststore.location \
    ssl.truststore.password ssl.truststore.type telemetry.max.bytes \
    transaction.abort.timed.out.transaction.cleanup.interval.ms transaction.max.timeout.ms \
    transaction.partition.verification.enable transaction.remove.expired.transaction.cleanup.interval.ms \
    transaction.state.log.load.buffer.size transaction.state.log.min.isr transaction.state.log.num.partitions \
    transaction.state.log.replication.factor transaction.state.log.segment.bytes transaction.two.phase.commit.enable \
    transactional.id.expiration.ms unclean.leader.election.enable unclean.leader.election.interval.ms \
    unstable.api.versions.enable unstable.feature.versions.enable";

/// Keys of earlier releases that are still found in configuration files.
const OLDER_NAMES: &str = "\
    advertised.host.name advertised.port allow.everyone.if.no.acl.found auto.include.jmx.reporter \
    broker.id.generation.enable confluent.license.topic controlled.shutdown.max.retries \
    controlled.shutdown.retry.backoff.ms host.name inter.broker.protocol.version leader.imbalance.per.broker.percentage \
    listener.name.internal.ssl.keystore.location log.message.format.version log.message.timestamp.difference.max.ms \
    offsets.commit.required.acks port reserved.broker.max.id super.users zookeeper.connect zookeeper.connection.timeout.ms \
    zookeeper.session.timeout.ms zookeeper.set.acl";

#[test]
fn every_kafka_key_is_recognized_and_its_equivalent_exists() {
    for name in NAMES.split_whitespace().chain(OLDER_NAMES.split_whitespace()) {
        let found = find(name).unwrap_or_else(|| panic!("{name} is not known"));
        if let Key(key) | InUnit(key, _) | Addresses(key) = found.equivalent {
            assert!(all_keys().iter().any(|known| known == key), "{name} is said to be {key}, which there is not");
        }
        let underscored = name.replace('.', "_");
        assert_eq!(find(&underscored), Some(found.clone()), "{underscored}");
        assert_eq!(find(&format!("topics.{underscored}")), Some(found), "in a section");
    }
}

#[test]
fn the_advice_contains_the_value_to_write() {
    let advice = |key: &str, value: &str| find(key).expect(key).advice(value, &Neighbours::default());
    assert_eq!(
        advice("log_retention_hours", "168"),
        "Kafka's log.retention.hours is topics.retention_ms here: write \"168h\"."
    );
    assert_eq!(
        advice("log.retention.hours", "-1"),
        "Kafka's log.retention.hours is topics.retention_ms here: write -1."
    );
    assert_eq!(advice("broker.id", "7"), "Kafka's broker.id is node.id here: write 7.");
    assert!(advice("auto.create.topics.enable", "false").ends_with("is topics.auto_create here: write false."));
    assert!(advice("auto.leader.rebalance.enable", "true").ends_with("here: write \"leaders\"."));
    assert!(advice("topics.retention_minutes", "5").ends_with("write \"5m\"."));
    assert!(
        advice("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093")
            .ends_with("kafka.listen here: write \"0.0.0.0:9092\".")
    );
    assert!(advice("listeners", "IN://a:1,OUT://b:2").contains("[[kafka.listeners]] for each"));
    assert!(advice("advertised.listeners", "PLAINTEXT://broker:9092").contains("write \"broker:9092\""));
    assert!(advice("topics.retention.ms", "5").contains("is topics.retention_ms here"), "a topic's own configuration");
    assert!(advice("unclean.leader.election.enable", "true").contains("--entity-default"));
    assert!(advice("delegation.token.secret.key", "x").contains("delegation_tokens.enabled = true"));
    assert!(advice("zookeeper.connect", "z:2181").contains("there is no ZooKeeper"));
    assert_eq!(find("topics.retention_mz"), None);
    assert_eq!((of_variable("PORT"), of_variable("SERVICE_HOST")), (None, None));
}

#[test]
fn unsupported_behaviour_is_not_called_tuning() {
    let advice = |key: &str| find(key).expect(key).advice("1", &Neighbours::default());
    for (names, instead) in unsupported::UNSUPPORTED {
        for name in names.iter().map(|name| name.replace('*', "other")) {
            assert_eq!(advice(&name), format!("Kafka's {name} is not supported: {instead}."));
        }
    }
    assert!(advice("listener.name.outside.ssl.cipher.suites").contains("is not supported"));
    assert!(
        advice("delete.topic.enable").ends_with("is topics.allow_delete here, which must be true or false, not \"1\".")
    );
    assert!(advice("producer.id.expiration.ms").ends_with("is limits.producer_id_expiration_ms here: write 1."));
    for name in OTHER_TUNING.iter().chain(&["log.cleaner.threads"]) {
        assert_eq!(equivalent(name), Some(TUNING), "{name}");
    }
}

#[test]
fn properties_are_translated_if_names_repeat_or_extend_each_other() {
    let text = "max.connections.per.ip.overrides=a:0\nmax.connections.per.ip=5\nmax.connections.per.ip=6\n";
    let said = crate::load_text("file", text, &crate::Sources::default()).expect_err("not TOML").to_string();
    assert!(
        said.contains("overrides is not supported") && said.contains("is limits.connections_per_ip here"),
        "{said}"
    );
}

#[test]
fn the_advice_for_a_secured_listener_keeps_it_secured() {
    let said = |key: &str, value: &str| super::find(key).expect("known").advice(value, &Neighbours::default());
    assert!(said("listeners", "SASL_SSL://:9093").contains("logins need kafka.sasl"));
    assert!(said("listener.name.sasl_ssl.plain.sasl.jaas.config", "").contains("`chronik user`"));
}

#[test]
fn the_advice_depends_on_the_value() {
    for (text, wanted) in [
        ("authorizer.class.name=com.example.Opa", "is not supported"),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "is authorization.enabled here"),
        ("log.cleaner.enable=true", "always behaves as with true"),
        ("log.cleaner.enable=false", "is not supported"),
        ("chronik.min.replication.factor=3", "is no key of the configuration file"),
        ("topics.min_replication_factor=3", "broker configure chronik.min.replication.factor=3"),
    ] {
        let said = crate::load_text("file", text, &crate::Sources::default()).expect_err("no key").to_string();
        assert!(said.contains(wanted), "{said}");
    }
}
