"""Writes valid and invalid records to the topic `orders`: refused.py BROKERS. See tests/e2e/validation."""

import sys

from confluent_kafka import KafkaException, Producer

TIMEOUT_S = 60


def write(producer, *prices):
    """Writes one batch, and returns the result of each record."""
    results = []
    for price in prices:
        value = b'\0\0\0\0\1{"price":' + price + b"}"
        producer.produce("orders", value, partition=0, on_delivery=lambda error, _: results.append(str(error or "stored")))
    producer.flush(TIMEOUT_S)
    return results


def in_transaction(producer, *prices):
    producer.begin_transaction()
    results = write(producer, *prices)
    try:
        producer.commit_transaction(TIMEOUT_S)
    except KafkaException as failure:
        assert failure.args[0].txn_requires_abort(), failure
        producer.abort_transaction(TIMEOUT_S)
    return results


PRICES = (b"1", b'"2"', b'"3"')
settings = {"bootstrap.servers": sys.argv[1], "enable.idempotence": True, "linger.ms": 30_000}
idempotent = Producer(settings)
print(*write(idempotent, *PRICES), *write(idempotent, b"4"), sep="\n")

transactional = Producer(settings | {"transactional.id": "shop"})
transactional.init_transactions(TIMEOUT_S)
print(*in_transaction(transactional, *PRICES), sep="\n")
results = in_transaction(transactional, b"4")
# librdkafka has skipped the sequence numbers of the refused batch. It begins a new epoch only after this transaction has failed.
print(*(results if results == ["stored"] else in_transaction(transactional, b"4")), sep="\n")
