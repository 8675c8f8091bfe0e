"""A client of the schema registry with confluent-kafka. The programs in the other languages work alike.

The argument is a JSON object: bootstrap, and with a login ca, user and password. Each line of the input is a command with new
clients, so that nothing is cached:

    {"do": "write" or "read", "urls": [...], "topics": [...]}

A topic has name, format and in_header. For "write" it has value, schema, message (Protobuf's) and reference with name, subject and
schema. For "read" it has count, the number of different values.

Each command prints one line: {"event": "done", "values": {topic: [...]}}, or {"event": "failed", "error": ..., "status": ...} with
the status of HTTP, or 0.
"""

import json
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict
from shop import order_pb2

SECONDS = 30
settings = json.loads(sys.argv[1])
kafka = {"bootstrap.servers": settings["bootstrap"], "log_level": 0}
http = {"retries.wait.ms": 20}
if "user" in settings:
    kafka |= {"security.protocol": "SASL_SSL", "ssl.ca.location": settings["ca"], "sasl.mechanism": "PLAIN"}
    kafka |= {"sasl.username": settings["user"], "sasl.password": settings["password"]}
    http |= {"ssl.ca.location": settings["ca"], "basic.auth.user.info": f"{settings['user']}:{settings['password']}"}


def serialize(registry, topic, context):
    options = {"schema.id.serializer": header_schema_id_serializer} if topic["in_header"] else {}
    if topic["format"] == "PROTOBUF":
        # The serializer registers the descriptors of the file and of its imports.
        kind = getattr(order_pb2, topic["message"])
        return ProtobufSerializer(kind, registry, options)(kind(**topic["value"]), context)
    reference = topic["reference"]
    registry.register_schema(reference["subject"], Schema(reference["schema"], topic["format"]))
    schema = Schema(topic["schema"], topic["format"], [SchemaReference(reference["name"], reference["subject"], 1)])
    if topic["format"] == "AVRO":
        return AvroSerializer(registry, schema, conf=options)(topic["value"], context)
    return JSONSerializer(schema, registry, conf=options)(topic["value"], context)


def deserialize(registry, topic, value, context):
    if topic["format"] == "PROTOBUF":
        kind = getattr(order_pb2, topic["message"])
        return MessageToDict(ProtobufDeserializer(kind, schema_registry_client=registry)(value, context))
    if topic["format"] == "AVRO":
        return AvroDeserializer(registry)(value, context)
    return JSONDeserializer(None, schema_registry_client=registry)(value, context)


def write(registry, topics):
    producer, errors = Producer(kafka), []
    for topic in topics:
        context = SerializationContext(topic["name"], MessageField.VALUE, [])
        value = serialize(registry, topic, context)
        producer.produce(topic["name"], value, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    if producer.flush(SECONDS) or any(errors):
        raise RuntimeError(f"not all records were written: {errors}")
    return {}


def read(registry, topics):
    consumer = Consumer(kafka | {"group.id": "shop-python", "enable.auto.commit": False})
    by_name, values = {topic["name"]: topic for topic in topics}, {topic["name"]: [] for topic in topics}
    end = time.monotonic() + SECONDS
    try:
        consumer.assign([TopicPartition(name, 0, OFFSET_BEGINNING) for name in by_name])
        while any(len(values[topic["name"]]) < topic["count"] for topic in topics):
            if time.monotonic() > end:
                raise RuntimeError(f"records are missing: {values}")
            record = consumer.poll(0.2)
            if record is not None and not record.error():
                context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
                value = deserialize(registry, by_name[record.topic()], record.value(), context)
                if value not in values[record.topic()]:
                    values[record.topic()].append(value)
    finally:
        consumer.close()
    return values


for line in sys.stdin:
    command = json.loads(line)
    try:
        with SchemaRegistryClient(http | {"url": ",".join(command["urls"])}) as client:
            event = {"event": "done", "values": {"write": write, "read": read}[command["do"]](client, command["topics"])}
    except Exception as error:
        event = {"event": "failed", "error": repr(error), "status": getattr(error, "http_status_code", 0)}
    print(json.dumps(event), flush=True)
