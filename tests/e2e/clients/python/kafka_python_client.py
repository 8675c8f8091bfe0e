"""The client kafka-python, which is written in Python only. Commands: see common.py."""

import common
from common import emit
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, OffsetSpec
from kafka.consumer.subscription_state import ConsumerRebalanceListener
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.errors import KafkaError
from kafka.net.sasl.oauth import AbstractTokenProvider

ASSIGNORS = {
    "range": RangePartitionAssignor,
    "roundrobin": RoundRobinPartitionAssignor,
    "cooperative-sticky": CooperativeStickyAssignor,
}


class Token(AbstractTokenProvider):
    def __init__(self, o):
        self._token = common.token(o)

    def token(self):
        return self._token


def connection(o):
    settings = {"bootstrap_servers": o["bootstrap"], "security_protocol": common.security_protocol(o)}
    if "ca" in o:
        settings |= {"ssl_cafile": o["ca"], "ssl_certfile": o.get("cert"), "ssl_keyfile": o.get("key")}
    if "mechanism" in o:
        settings |= {"sasl_mechanism": o["mechanism"]}
    if "user" in o:
        settings |= {"sasl_plain_username": o["user"], "sasl_plain_password": o["password"]}
    if "token" in o:
        settings |= {"sasl_oauth_token_provider": Token(o)}
    return settings


def produce(o):
    producer = KafkaProducer(
        **connection(o),
        compression_type=None if o["codec"] == "none" else o["codec"],
        enable_idempotence=o.get("idempotent") == "true" or "transaction" in o,
        transactional_id=o.get("transaction"),
        linger_ms=20,
    )
    if "transaction" in o:
        producer.init_transactions()
        producer.begin_transaction()
    sent = []
    for i in range(int(o["count"])):
        key, value, headers, timestamp = common.record(o, i)
        sent.append(producer.send(o["topic"], key=key, value=value, headers=headers, timestamp_ms=timestamp))
    for future in sent:
        future.get(timeout=60)
    common.hold(o)
    if "transaction" in o:
        (producer.abort_transaction if "abort" in o else producer.commit_transaction)()
    producer.close()
    emit(event="produced", count=len(sent))


def show(where, topic, m):
    where(topic, m.partition, m.offset, m.timestamp, m.key, m.value, m.headers)


def consume(o):
    consumer = KafkaConsumer(
        **connection(o),
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        isolation_level=common.isolation(o),
    )
    topics = o["topics"].split(",")
    consumer.assign([TopicPartition(t, p) for t in topics for p in consumer.partitions_for_topic(t)])
    count, within = 0, common.deadline()
    while count < int(o["count"]) and within():
        for at, messages in consumer.poll(timeout_ms=500).items():
            for message in messages:
                show(common.emit_record, at.topic, message)
                count += 1
    consumer.close()
    emit(event="end", count=count)


def read(_):
    for o in common.reads():
        limit = {"max_partition_fetch_bytes": int(o["fetch-bytes"])} if "fetch-bytes" in o else {}
        consumer = KafkaConsumer(**connection(o), **limit, fetch_max_wait_ms=50, isolation_level=common.isolation(o))
        at = TopicPartition(o["topic"], 0)
        consumer.assign([at])
        if "time" in o:
            found = consumer.offsets_for_times({at: int(o["time"])})
            consumer.seek(at, found[at].offset)
        elif "offset" in o:
            consumer.seek(at, int(o["offset"]))
        else:
            consumer.seek_to_beginning(at)
        for message in consumer:
            show(common.emit_record, at.topic, message)
            if message.offset >= int(o["last"]):
                break
        consumer.close()


def group(o):
    consumer = KafkaConsumer(
        **connection(o),
        group_id=o["group"],
        group_instance_id=o.get("instance"),
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        session_timeout_ms=int(o.get("session-ms", 6000)),
        heartbeat_interval_ms=300,
        max_poll_records=5000,
        partition_assignment_strategy=[ASSIGNORS[o.get("strategy", "range")]],
    )

    class Told(ConsumerRebalanceListener):
        def on_partitions_assigned(self, assigned):
            common.emit_partitions("assigned", consumer.assignment())

        def on_partitions_revoked(self, revoked):
            common.emit_partitions("revoked", revoked)

    consumer.subscribe(o["topics"].split(","), listener=Told())
    orders, sink = common.Orders(), common.Sink(o.get("out"))
    while not orders.leave():
        # Longer than a rebalance: if a poll ends while the member joins, this client sometimes loses its assignment and then
        # stays without partitions and heartbeats.
        for at, messages in consumer.poll(timeout_ms=2000).items():
            for message in messages:
                show(sink.record, at.topic, message)
        sink.flush()
        try:
            consumer.commit()
        except KafkaError as e:
            emit(event="warning", text=repr(e))
    consumer.close()
    emit(event="left")


def commit(o):
    consumer = KafkaConsumer(**connection(o), group_id=o["group"], enable_auto_commit=False)
    at = TopicPartition(o["topic"], int(o["partition"]))
    consumer.assign([at])
    consumer.commit({at: OffsetAndMetadata(int(o["offset"]), o.get("metadata", ""), -1)})
    consumer.close(autocommit=False)
    emit(event="committed", offset=int(o["offset"]), metadata=o.get("metadata", ""))


def committed(o):
    consumer = KafkaConsumer(**connection(o), group_id=o["group"], enable_auto_commit=False)
    at = consumer.committed(TopicPartition(o["topic"], int(o["partition"])), metadata=True)
    consumer.close()
    emit(event="committed", offset=-1001 if at is None else at.offset, metadata="" if at is None else at.metadata)


def code(work):
    """Returns the error code of the call, or 0."""
    try:
        work()
        return 0
    except KafkaError as e:
        return e.errno


def admin(o):
    client = KafkaAdminClient(**connection(o))
    topic, group_id = o["prefix"] + "-topic", o["prefix"] + "-group"
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)

    def config(name):
        return client.describe_configs([resource], config_filter="all")["topic"][topic][name]

    def create(name, **settings):
        return code(lambda: client.create_topics({name: settings}))

    cluster = client.describe_cluster()
    emit(step="cluster", brokers=len(cluster["brokers"]), controller=cluster["controller_id"] >= 0, id=bool(cluster["cluster_id"]))
    settings = {"num_partitions": 3, "replication_factor": 1, "configs": {"retention.ms": "3600000"}}
    emit(step="create_topic", error=create(topic, **settings))
    emit(step="create_topic_again", error=create(topic, **settings))
    emit(step="create_bad_config", error=create(topic + "-bad", configs={"retention.ms": "soon"}))
    emit(step="create_bad_name", error=create("not/a/topic"))
    emit(step="list_topics", has=common.eventually(lambda: topic in client.list_topics()))
    (described,) = client.describe_topics([topic])
    emit(step="describe_topic", partitions=len(described["partitions"]), led=all(p["leader_id"] >= 0 for p in described["partitions"]))
    emit(step="create_partitions", error=code(lambda: client.create_partitions({topic: 5})))
    emit(step="partitions_created", has=common.eventually(lambda: len(client.describe_topics([topic])[0]["partitions"]) == 5))
    by_page = client.describe_topic_partitions([topic])["topics"]
    emit(step="describe_topic_partitions", partitions=len(by_page[0]["partitions"]))
    described = config("retention.ms")
    emit(step="describe_configs", value=described["value"], default=described["config_source"] == "DEFAULT_CONFIG")
    change = ConfigResource(ConfigResourceType.TOPIC, topic, configs={"retention.ms": "7200000"})
    emit(step="alter_configs", error=code(lambda: client.alter_configs([change])))
    emit(step="configs_altered", has=common.eventually(lambda: config("retention.ms")["value"] == "7200000"))
    change = ConfigResource(ConfigResourceType.TOPIC, topic, configs={"retention.ms": "1800000"})
    emit(step="alter_configs_whole", error=code(lambda: client.alter_configs([change], incremental=False)))
    emit(step="configs_altered_whole", has=common.eventually(lambda: config("retention.ms")["value"] == "1800000"))
    node = str(cluster["brokers"][0]["broker_id"])
    brokers = client.describe_configs([ConfigResource(ConfigResourceType.BROKER, node)], config_filter="all")
    emit(step="describe_broker_configs", has="log.retention.ms" in brokers["broker"][node])

    producer = KafkaProducer(**connection(o))
    for i in range(10):
        producer.send(topic, b"%d" % i, partition=0)
    producer.close()
    zero = TopicPartition(topic, 0)

    def offset(spec):
        return client.list_partition_offsets({zero: spec})[zero].offset

    emit(step="list_offsets", earliest=offset(OffsetSpec.EARLIEST), latest=offset(OffsetSpec.LATEST))
    emit(step="delete_records", low=client.delete_records({zero: 4})[zero]["low_watermark"])
    emit(step="records_deleted", earliest=offset(OffsetSpec.EARLIEST), latest=offset(OffsetSpec.LATEST))

    (altered,) = client.alter_group_offsets(group_id, {zero: OffsetAndMetadata(7, "noted", -1)}).values()
    emit(step="alter_group_offsets", error=altered.errno)
    listed = lambda: [g["group_id"] for g in client.list_groups()]
    emit(step="list_groups", has=group_id in listed())
    described = client.describe_groups([group_id])[group_id]
    emit(step="describe_group", state=described["group_state"], members=len(described["members"]))
    at = client.list_group_offsets({group_id: None})[group_id][zero]
    emit(step="group_offsets", offset=at.offset)
    (deleted,) = client.delete_group_offsets(group_id, [zero]).values()
    emit(step="delete_group_offsets", error=deleted.errno)
    emit(step="delete_group", error=code(lambda: client.delete_groups([group_id])))
    emit(step="group_deleted", has=group_id in listed())
    emit(step="describe_log_dirs", has=topic in str(client.describe_log_dirs()))
    emit(step="describe_features", has="metadata.version" in str(client.describe_features()))
    emit(step="describe_quorum", error=code(client.describe_metadata_quorum))
    emit(step="list_config_resources", error=code(client.list_config_resources))
    emit(step="list_reassignments", error=code(client.list_partition_reassignments))
    emit(step="describe_producers", error=code(lambda: client.describe_producers([zero])))
    emit(step="delete_topic", error=code(lambda: client.delete_topics([topic])))
    emit(step="topic_deleted", has=common.eventually(lambda: topic not in client.list_topics()))
    client.close()


if __name__ == "__main__":
    command, options = common.arguments()
    {f.__name__: f for f in (produce, consume, read, group, commit, committed, admin)}[command](options)
