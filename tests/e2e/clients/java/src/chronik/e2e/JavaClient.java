package chronik.e2e;

import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.FileReader;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Kafka's Java client. Commands: see ../python/common.py. */
public final class JavaClient {
    public static void main(String[] words) throws Exception {
        Options options = new Options(words);
        switch (options.command) {
            case "produce" -> produce(options);
            case "consume" -> consume(options);
            case "read" -> Reads.main(words);
            case "group" -> group(options);
            case "lines" -> lines(options);
            case "sequence" -> sequence(options);
            case "copy" -> copy(options);
            case "count" -> WordCount.run(options);
            case "work" -> Worker.run(options);
            case "commit" -> commit(options);
            case "committed" -> committed(options);
            case "admin" -> JavaAdmin.run(options);
            default -> throw new IllegalArgumentException(options.command);
        }
        System.exit(0);
    }

    private static KafkaProducer<byte[], byte[]> producer(Options options) {
        Map<String, Object> settings = options.connection();
        settings.put("compression.type", options.get("codec", "none"));
        settings.put("enable.idempotence", options.get("idempotent", "false"));
        settings.put("linger.ms", 20);
        if (options.get("transaction") != null) {
            settings.put("transactional.id", options.get("transaction"));
            settings.put("enable.idempotence", true);
            settings.put("transaction.timeout.ms", Options.TRANSACTION_TIMEOUT_MS);
        }
        // Longer than the restart of a killed broker.
        settings.put("delivery.timeout.ms", 600_000);
        settings.put("request.timeout.ms", Integer.parseInt(options.get("request-timeout-ms", "30000")));
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static KafkaConsumer<byte[], byte[]> consumer(Options options, Map<String, Object> more) {
        Map<String, Object> settings = options.connection();
        settings.putAll(more);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", false);
        settings.put("isolation.level", options.get("committed") == null ? "read_uncommitted" : "read_committed");
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private static void produce(Options options) throws Exception {
        List<Future<?>> sent = new ArrayList<>();
        try (KafkaProducer<byte[], byte[]> producer = producer(options)) {
            if (options.get("transaction") != null) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            for (int i = 0; i < options.number("count"); i++) {
                sent.add(producer.send(options.record(i)));
            }
            producer.flush();
            for (Future<?> one : sent) {
                one.get();
            }
            if (options.get("hold") != null) {
                Options.emit("event", "written");
                System.in.readAllBytes();
            }
            if (options.get("abort") != null) {
                producer.abortTransaction();
            } else if (options.get("transaction") != null) {
                producer.commitTransaction();
            }
        }
        Options.emit("event", "produced", "count", sent.size());
    }

    private static void consume(Options options) {
        int count = 0;
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(options, Map.of())) {
            List<TopicPartition> all = new ArrayList<>();
            for (String topic : options.topics()) {
                consumer.partitionsFor(topic).forEach(p -> all.add(new TopicPartition(topic, p.partition())));
            }
            consumer.assign(all);
            long end = System.currentTimeMillis() + Options.TIMEOUT_MS;
            while (count < options.number("count") && System.currentTimeMillis() < end) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(500))) {
                    Options.emit(record);
                    count++;
                }
            }
        }
        Options.emit("event", "end", "count", count);
    }

    private static void group(Options options) throws Exception {
        Map<String, Object> settings = new HashMap<>(Map.of("group.id", options.get("group"), "max.poll.records", 5000));
        if (options.get("protocol", "classic").equals("consumer")) {
            settings.put("group.protocol", "consumer");
            settings.put("group.remote.assignor", options.get("strategy", "uniform"));
        } else {
            settings.putAll(Map.of("session.timeout.ms", options.get("session-ms", "6000"), "heartbeat.interval.ms", 300));
            settings.put("partition.assignment.strategy", "org.apache.kafka.clients.consumer." + switch (options.get("strategy", "range")) {
                case "cooperative-sticky" -> "CooperativeStickyAssignor";
                case "roundrobin" -> "RoundRobinAssignor";
                case "sticky" -> "StickyAssignor";
                default -> "RangeAssignor";
            });
        }
        if (options.get("instance") != null) {
            settings.put("group.instance.id", options.get("instance"));
        }
        Callable<Boolean> leave = Options.leave();
        String out = options.get("out");
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(options, settings);
            OutputStream file = out == null ? null : new BufferedOutputStream(new FileOutputStream(out, true), 1 << 20)) {
            ConsumerRebalanceListener listener = new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> added) {
                    Options.emit("assigned", consumer.assignment());
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> revoked) {
                    Options.emit("revoked", revoked);
                }
            };
            if (options.get("topics").startsWith("^")) {
                consumer.subscribe(new SubscriptionPattern(options.get("topics")), listener);
            } else {
                consumer.subscribe(options.topics(), listener);
            }
            // Without new records nothing is committed: the client repeats a commit for a deleted topic, and it would apply to
            // the next topic with that name.
            boolean hasNews = false;
            while (!leave.call()) {
                for (ConsumerRecord<byte[], byte[]> r : consumer.poll(Duration.ofMillis(200))) {
                    hasNews = true;
                    if (file == null) {
                        Options.emit(r);
                    } else {
                        file.write(Options.bytes(r.partition() + "\t" + r.offset() + "\t"));
                        file.write(r.value() == null ? new byte[0] : r.value());
                        file.write('\n');
                    }
                }
                if (file != null) {
                    file.flush();
                }
                try {
                    if (hasNews) {
                        consumer.commitSync(Duration.ofSeconds(10));
                        hasNews = false;
                    }
                } catch (KafkaException e) {
                    Options.emit("event", "warning", "text", e.toString());
                }
            }
        }
        Options.emit("event", "left");
    }

    private static void lines(Options options) throws Exception {
        AtomicLong acked = new AtomicLong();
        AtomicLong refused = new AtomicLong();
        try (KafkaProducer<byte[], byte[]> producer = producer(options);
            BufferedReader lines = new BufferedReader(new FileReader(options.get("file"), StandardCharsets.ISO_8859_1), 1 << 20)) {
            // ISO 8859-1 maps each byte to one character.
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                byte[] value = line.getBytes(StandardCharsets.ISO_8859_1);
                producer.send(new ProducerRecord<>(options.get("topic"), value), (at, error) -> {
                    if (error != null) {
                        refused.incrementAndGet();
                    } else if (acked.incrementAndGet() % 50_000 == 0) {
                        Options.emit("event", "progress", "acked", acked.get());
                    }
                });
            }
        }
        Options.emit("event", "produced", "count", acked.get(), "refused", refused.get());
    }

    private static void sequence(Options options) throws Exception {
        Callable<Boolean> leave = Options.leave();
        int pause = Integer.parseInt(options.get("pause-ms", "20"));
        int keys = options.number("keys");
        int partitions = options.number("partitions");
        String name = options.get("name");
        try (KafkaProducer<byte[], byte[]> producer = producer(options)) {
            for (int value = 0; !leave.call(); value++) {
                int number = value;
                int key = value % keys;
                ProducerRecord<byte[], byte[]> record = new ProducerRecord<>(
                    options.get("topic"), key % partitions, Options.bytes(name + "-" + key), Options.bytes(name + ":" + value));
                producer.send(record, (at, error) -> {
                    if (error != null) {
                        Options.emit("event", "refused", "value", number, "why", error.toString());
                    } else {
                        Options.emit("event", "acknowledged", "value", number, "partition", at.partition(), "offset", at.offset());
                    }
                });
                if (value % 10 == 9) {
                    Thread.sleep(pause);
                }
            }
            producer.flush();
        }
        Options.emit("event", "left");
    }

    private static void copy(Options options) throws Exception {
        Callable<Boolean> leave = Options.leave();
        // A member that was killed continues with its partitions when it is back.
        Map<String, Object> settings = Map.of("group.id", options.get("group"), "max.poll.records", options.number("size"),
            "group.instance.id", "only", "session.timeout.ms", 6000, "heartbeat.interval.ms", 300);
        int abortEvery = Integer.parseInt(options.get("abort-every", "0"));
        int transactions = 0;
        while (!leave.call()) {
            // A new producer fences the former one, and the consumer continues at the committed offsets.
            try (KafkaConsumer<byte[], byte[]> consumer = consumer(options, settings);
                KafkaProducer<byte[], byte[]> producer = producer(options)) {
                producer.initTransactions();
                consumer.subscribe(List.of(options.get("from")));
                while (!leave.call()) {
                    boolean aborts = abortEvery > 0 && transactions % abortEvery == abortEvery - 1;
                    int count = copyOnce(options, consumer, producer, aborts);
                    if (count > 0) {
                        transactions++;
                        Options.emit("event", aborts ? "aborted" : "copied", "count", count);
                    }
                }
            } catch (KafkaException e) {
                Options.emit("event", "warning", "text", e.toString());
            }
        }
        Options.emit("event", "left");
    }

    private static int copyOnce(
        Options options, KafkaConsumer<byte[], byte[]> consumer, KafkaProducer<byte[], byte[]> producer, boolean aborts) {
        var records = consumer.poll(Duration.ofMillis(200));
        if (records.isEmpty()) {
            return 0;
        }
        producer.beginTransaction();
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
        for (ConsumerRecord<byte[], byte[]> r : records) {
            producer.send(new ProducerRecord<>(options.get("to"), r.partition(), r.key(), r.value()));
            next.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1));
        }
        producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
        if (aborts) {
            // So that all records are in the partitions.
            producer.flush();
            producer.abortTransaction();
            records.partitions().forEach(at -> consumer.seek(at, records.records(at).get(0).offset()));
        } else {
            producer.commitTransaction();
        }
        return records.count();
    }

    private static void commit(Options options) {
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(options, Map.of("group.id", options.get("group")))) {
            TopicPartition at = new TopicPartition(options.get("topic"), options.number("partition"));
            consumer.commitSync(Map.of(at, new OffsetAndMetadata(options.number("offset"), options.get("metadata", ""))));
        }
        Options.emit("event", "committed", "offset", options.number("offset"), "metadata", options.get("metadata", ""));
    }

    private static void committed(Options options) {
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(options, Map.of("group.id", options.get("group")))) {
            TopicPartition at = new TopicPartition(options.get("topic"), options.number("partition"));
            OffsetAndMetadata found = consumer.committed(Set.of(at)).get(at);
            Options.emit("event", "committed", "offset", found == null ? -1 : found.offset(), "metadata",
                found == null ? "" : found.metadata());
        }
    }
}
