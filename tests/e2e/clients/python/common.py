"""The common interface of all client programs: the command line, the test records, and the output with one JSON object per line.

    CLIENT COMMAND --bootstrap HOST:PORT [--ca FILE [--cert FILE --key FILE]]
        [--mechanism M (--user U --password P | --token FILE | --user U@REALM --keytab FILE --krb5-conf FILE)] [--name value]...

    The mechanisms of SASL are SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, and OAUTHBEARER, which needs a token. Java, franz-go and sarama
    also have GSSAPI, which needs a keytab. sarama takes --sasl-version 0 or 1.

    produce  --topic T --codec C --prefix P --count N --first-timestamp MS [--idempotent true] [--transaction ID [--abort true]]
                                            the records that `record` creates, then {"event":"produced"}. With --transaction, in
                                            a transaction of this transactional id, which is committed or aborted. With --hold true,
                                            {"event":"written"} follows the records, and the transaction stays open until standard
                                            input ends
    consume  --topics A,B --count N [--committed true] [--group G]
                                            every record from the beginning, as {"event":"record"}, then {"event":"end"}. With
                                            --committed, without records of aborted transactions. Clients that can read only as
                                            members of a group use one whose name begins with G
    read                                    one read with a new consumer for each line of standard input. The line has further
                                            options: --topic T --last N [--offset N | --time MS] [--fetch-bytes N] [--committed true].
                                            The records of partition 0 up to the offset of --last, then {"event":"end"}. It has no
                                            time limit. kafka-go, @platformatic/kafka and Java 2.8 have only this command
    group    --group G --topics A,B [--strategy S] [--protocol consumer] [--instance I] [--out FILE]
                                            reads and commits until "leave" arrives on standard input:
                                            {"event":"assigned"|"revoked","partitions":[[topic,partition],...]}; records go
                                            to standard output, or to FILE as partition TAB offset TAB value. With --protocol
                                            consumer, the broker assigns the partitions, and the strategy is "uniform" or "range"
                                            (clients in Java, C, Python's confluent-kafka, and franz-go). There, a topic that
                                            begins with "^" is a regular expression
    work     --group G --topic T --work-ms N [--silent true] [--outage F]   (Java, confluent-kafka and franz-go)
                                            a member of a share group, until "leave" arrives. A value is a job: its number, and
                                            "accept", "release" or "reject" for each delivery; the last word is repeated. For each
                                            fetch: {"event":"got","asked":MS,"at":MS,"jobs":[[number,partition,delivery,word],...]},
                                            after N ms {"event":"answering"}, then {"event":"answered","at":MS,"errors":{partition:
                                            code}}. The fetch was not sent before "asked". With --silent (franz-go), it keeps its
                                            first records and never answers. While the file F exists, it releases all jobs.
                                            --wait-ms N (confluent-kafka, franz-go) is the longest wait of a fetch
    queue    --group G --configs A=B,C=D    (franz-go)
                                            sets configurations of a share group. Then prints the sum of its start offsets until
                                            "leave" arrives: {"event":"finished","count":..}
    lines    --topic T --codec C --file F   every line of F as a value, idempotent, acks=all; {"event":"progress"}
    sequence --topic T --name N --keys K --partitions P [--pause-ms 20]    (Java and franz-go; they pause after ten values)
                                            numbered values "N:0", "N:1", … until "leave" arrives, idempotent, acks=all, with
                                            the keys "N-0" to "N-(K-1)" in turn, key k in partition k modulo P:
                                            {"event":"acknowledged","value":..,"partition":..,"offset":..} or
                                            {"event":"refused","value":..,"why":..}; {"event":"left"} after the last result
    copy     --from A --to B --group G --transaction ID --size N [--abort-every N]      (Java and librdkafka)
                                            copies the values of topic A to the same partitions of topic B, at most N in a
                                            transaction that also commits the group's offsets, until "leave" arrives:
                                            {"event":"copied","count":..} after each commit. After an error it starts again from
                                            the committed offsets. With --abort-every, it aborts every N-th transaction,
                                            {"event":"aborted","count":..}, and copies its values again
    count    --from A --to B --group G --state DIRECTORY [--clean true]     (Kafka Streams in Java, Quix Streams, Flink)
                                            counts the words of topic A, and writes each change of a count to topic B until "leave"
                                            arrives: {"event":"counted","count":..} now and then. With --clean, the local state is
                                            deleted first. Kafka Streams also tells how many records of each partition's changelog
                                            it has read: {"event":"restored","partition":..,"count":..}. With --protocol streams, it has
                                            two threads, which are members of a streams group
    split    --from A --to B --group G --state DIRECTORY                    (Faust)
                                            writes each word of topic A to topic B until "leave" arrives:
                                            {"event":"counted","count":..} now and then
    rows     --warehouse DIRECTORY --table T                                (Iceberg)
                                            every line of a table: {"event":"row","value":..}. Creates the table if there is none
    ticket   --service S                    (franz-go)
                                            the first token of GSSAPI for this service on the host of --bootstrap, which it does not
                                            contact: {"event":"ticket","token":BASE64}
    create   --topic T --node N             (franz-go)
                                            asks this node to create the topic: {"event":"created","code":..}
    commit   --group G --topic T --partition N --offset N --metadata M
    committed --group G --topic T --partition N                             {"event":"committed","offset":..,"metadata":..}
    admin    --prefix P                     the client's administrative calls, one {"step":...} each
"""

import json
import sys
import threading
import time

# Time limit of a command. Much longer than any command takes, so that only a hang exceeds it.
TIMEOUT_S = 120


def arguments(more=()):
    """Returns the command and its options."""
    words = [*sys.argv[1:], *more]
    options = {}
    for name, value in zip(words[1::2], words[2::2], strict=True):
        if not name.startswith("--"):
            raise SystemExit(f"not an option: {name}")
        options[name[2:]] = value
    return words[0], options


def reads():
    """Yields the options of each read of the command "read", and reports its end."""
    for line in sys.stdin:
        yield arguments(line.split())[1]
        emit(event="end")


def isolation(o):
    return "read_committed" if "committed" in o else "read_uncommitted"


def security_protocol(o):
    return ("SASL_" if "mechanism" in o else "") + ("SSL" if "ca" in o else "PLAINTEXT")


def token(o):
    with open(o["token"]) as file:
        return file.read()


def record(o, i):
    """Returns key, value, headers and timestamp of the i-th record. Some records have no key, some no value."""
    prefix = o["prefix"]
    key = None if i % 50 == 48 else f"{prefix}-key-{i}".encode()
    value = None if i % 50 == 49 else (f"{prefix}-value-{i}-" + "chronik " * 16).encode()
    headers = [("origin", prefix.encode()), ("number", str(i).encode())]
    return key, value, headers, int(o["first-timestamp"]) + i


_output = threading.Lock()


def emit(**fields):
    with _output:
        print(json.dumps(fields), flush=True)


def hold(o):
    """With --hold, reports that the records are written, and waits for the end of standard input."""
    if "hold" in o:
        emit(event="written")
        sys.stdin.read()


def text(value):
    return None if value is None else bytes(value).decode()


def emit_record(topic, partition, offset, timestamp, key, value, headers):
    emit(
        event="record",
        topic=topic,
        partition=partition,
        offset=offset,
        timestamp=timestamp,
        key=text(key),
        value=text(value),
        headers=[[name, text(held)] for name, held in headers or []],
    )


def emit_partitions(event, partitions):
    emit(event=event, partitions=sorted([list(partition) for partition in partitions]))


class Orders:
    """Reads standard input in the background. A group member leaves at the line "leave" or at the end of the input."""

    def __init__(self):
        self._leave = threading.Event()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in sys.stdin:
            if line.strip() == "leave":
                break
        self._leave.set()

    def leave(self):
        return self._leave.is_set()


class Sink:
    """The output of a group member's records: standard output or a file."""

    def __init__(self, path):
        self._file = open(path, "ab") if path else None

    def record(self, topic, partition, offset, timestamp, key, value, headers):
        if self._file is None:
            emit_record(topic, partition, offset, timestamp, key, value, headers)
        else:
            self._file.write(b"%d\t%d\t%s\n" % (partition, offset, value or b""))

    def flush(self):
        if self._file is not None:
            self._file.flush()


def deadline():
    end = time.monotonic() + TIMEOUT_S
    return lambda: time.monotonic() < end


def eventually(condition):
    """Waits until the condition is true, and returns whether it became true in time. Administrative calls take effect later."""
    within = deadline()
    while within():
        if condition():
            return True
        time.sleep(0.05)
    return False
