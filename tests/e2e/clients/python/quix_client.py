"""An application with Quix Streams, which has only the command `count`: see common.py."""

import os
import sys
import threading
import time

import common
from common import emit
from quixstreams import Application, State
from quixstreams.kafka import Producer

WORDS_PER_EVENT = 100
OFFSETS_LIMIT_SECONDS = 15


def restart_if_stuck(send_offsets):
    """librdkafka can wait for ever if the group's coordinator is killed while offsets are sent (its issues 5456 and 5511)."""

    def restart():
        emit(event="warning", text="librdkafka hangs while it sends offsets")
        os.execv(sys.executable, [sys.executable, *sys.argv])

    def watched(*arguments):
        timer = threading.Timer(OFFSETS_LIMIT_SECONDS, restart)
        timer.start()
        try:
            return send_offsets(*arguments)
        finally:
            timer.cancel()

    return watched


def count(o):
    Producer.send_offsets_to_transaction = restart_if_stuck(Producer.send_offsets_to_transaction)
    application = Application(
        broker_address=o["bootstrap"],
        consumer_group=o["group"],
        state_dir=o["state"],
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        commit_interval=0.1,
        # A member that was killed continues with its partitions when it is back.
        consumer_extra_config={"group.instance.id": "only", "session.timeout.ms": 6000, "heartbeat.interval.ms": 300},
        # By default, each start has another id. The transaction of a killed application then stays open until it times out.
        producer_extra_config={"transactional.id": o["group"]},
        loglevel="WARNING",
    )
    if "clean" in o:
        application.clear_state()
    counted = 0

    def add(word, state: State):
        nonlocal counted
        total = state.get("total", 0) + 1
        state.set("total", total)
        counted += 1
        if counted % WORDS_PER_EVENT == 0:
            emit(event="counted", count=counted)
        return str(total)

    lines = application.topic(o["from"], key_deserializer="str", value_deserializer="str")
    counts = application.topic(o["to"], key_serializer="str", value_serializer="str")
    words = application.dataframe(lines).apply(lambda line: line.split(" "), expand=True)
    words = words.group_by(lambda word: word, name="word", key_serializer="str", key_deserializer="str")
    words.apply(add, stateful=True).to_topic(counts)

    orders = common.Orders()

    def stop():
        while not orders.leave():
            time.sleep(0.02)
        application.stop()

    threading.Thread(target=stop, daemon=True).start()
    try:
        application.run()
    except Exception as e:
        # Quix Streams ends when a partition's leader changes during an assignment, and leaves the restart to its environment.
        emit(event="warning", text=repr(e))
        if not orders.leave():
            os.execv(sys.executable, [sys.executable, *sys.argv])
    emit(event="left")


if __name__ == "__main__":
    command, options = common.arguments()
    {"count": count}[command](options)
