"""Starts the image with Testcontainers, writes a record and reads it. Output: see ../containers/src/chronik/e2e/containers/Start.java."""

import os
import sys
import time

# The library looks at the log only once a second by default.
os.environ["TC_POOLING_INTERVAL"] = "0.05"

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

for name, container in [("zookeeper", KafkaContainer(sys.argv[1])), ("kraft", KafkaContainer(sys.argv[1]).with_kraft())]:
    began = time.monotonic()
    with container as kafka:
        settings = {"bootstrap.servers": kafka.get_bootstrap_server()}
        producer = Producer(settings)
        producer.produce("orders", b"hello")
        assert producer.flush(60) == 0
        took_ms = round((time.monotonic() - began) * 1000)
        consumer = Consumer({**settings, "group.id": "g", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        print(name, consumer.poll(60).value().decode(), took_ms)
        consumer.close()
        producer.close()
