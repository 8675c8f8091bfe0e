package chronik.e2e;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The command "work": a member of a share group. */
final class Worker {
    static void run(Options options) throws Exception {
        Map<String, Object> settings = options.connection();
        settings.put("group.id", options.get("group"));
        settings.put("share.acknowledgement.mode", "explicit");
        // The client does not tell when it sends a fetch.
        long started = System.currentTimeMillis();
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(options.get("topic")));
            for (Callable<Boolean> leave = Options.leave(); !leave.call(); ) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                boolean isDown = options.get("outage") != null && Files.exists(Path.of(options.get("outage")));
                List<List<Object>> jobs = new ArrayList<>();
                for (var record : records) {
                    String[] words = record.value().split(" ");
                    int delivery = record.deliveryCount().orElseThrow();
                    String word = isDown ? "release" : words[Math.min(delivery, words.length - 1)];
                    jobs.add(List.of(Integer.parseInt(words[0]), record.partition(), delivery, word));
                    // It is sent with the commit.
                    consumer.acknowledge(record, AcknowledgeType.valueOf(word.toUpperCase(Locale.ROOT)));
                }
                Options.emit("event", "got", "asked", started, "at", System.currentTimeMillis(), "jobs", jobs);
                Thread.sleep(options.number("work-ms"));
                Options.emit("event", "answering");
                // Only a partition with a result counts as confirmed.
                Map<Integer, Short> errors = new HashMap<>();
                records.partitions().forEach(at -> errors.put(at.partition(), Errors.UNKNOWN_SERVER_ERROR.code()));
                consumer.commitSync(Duration.ofSeconds(10)).forEach((at, failure) ->
                    errors.put(at.partition(), failure.map(why -> Errors.forException(why).code()).orElse(null)));
                Options.emit("event", "answered", "at", System.currentTimeMillis(), "errors", errors);
            }
        }
        Options.emit("event", "left");
    }
}
