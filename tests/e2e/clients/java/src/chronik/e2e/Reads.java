package chronik.e2e;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The command "read" of ../python/common.py. This class and Options are also compiled with the client of Kafka 2.8. */
public final class Reads {
    public static void main(String[] words) {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            read(new Options((String.join(" ", words) + " " + line).split(" ")));
            Options.emit("event", "end");
        });
    }

    private static void read(Options options) {
        Map<String, Object> settings = options.connection();
        settings.put("auto.offset.reset", "none");
        settings.put("fetch.max.wait.ms", 50);
        settings.put("isolation.level", options.get("committed") == null ? "read_uncommitted" : "read_committed");
        if (options.get("fetch-bytes") != null) {
            settings.put("max.partition.fetch.bytes", options.number("fetch-bytes"));
        }
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            TopicPartition at = new TopicPartition(options.get("topic"), 0);
            consumer.assign(List.of(at));
            if (options.get("time") != null) {
                consumer.seek(at, consumer.offsetsForTimes(Map.of(at, Long.valueOf(options.get("time")))).get(at).offset());
            } else if (options.get("offset") != null) {
                consumer.seek(at, options.number("offset"));
            } else {
                consumer.seekToBeginning(List.of(at));
            }
            while (consumer.position(at) <= options.number("last")) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(500))) {
                    Options.emit(record);
                }
            }
        }
    }
}
