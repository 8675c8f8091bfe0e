package chronik.e2e;

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.StateRestoreListener;

/** A Kafka Streams application with exactly-once semantics. Its command is described in ../python/common.py. */
final class WordCount {
    private static final int WORDS_PER_EVENT = 100;

    static void run(Options options) throws Exception {
        Callable<Boolean> leave = Options.leave();
        Properties settings = new Properties();
        settings.putAll(options.connection());
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, options.get("group"));
        settings.put(StreamsConfig.STATE_DIR_CONFIG, options.get("state"));
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        // Without a cache, every change of a count is written.
        settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        if (options.get("protocol") == null) {
            // A member that was killed continues with its partitions when it is back.
            settings.put("group.instance.id", "only");
            settings.put("heartbeat.interval.ms", 300);
            settings.put("session.timeout.ms", 6000);
        } else {
            settings.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, options.get("protocol"));
            settings.put(StreamsConfig.NUM_STREAM_THREADS_CONFIG, 2);
        }

        AtomicLong counted = new AtomicLong();
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(options.get("from"), Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
            .count(Materialized.as("counts"))
            .toStream()
            .peek((word, count) -> {
                if (counted.incrementAndGet() % WORDS_PER_EVENT == 0) {
                    Options.emit("event", "counted", "count", counted.get());
                }
            })
            .mapValues(String::valueOf)
            .to(options.get("to"), Produced.with(Serdes.String(), Serdes.String()));

        try (KafkaStreams streams = new KafkaStreams(builder.build(), settings)) {
            streams.setUncaughtExceptionHandler(error -> {
                Options.emit("event", "warning", "text", error.toString());
                return StreamThreadExceptionResponse.REPLACE_THREAD;
            });
            streams.setGlobalStateRestoreListener(new Restored());
            if (options.get("clean") != null) {
                streams.cleanUp();
            }
            streams.start();
            while (!leave.call()) {
                Thread.sleep(20);
            }
            streams.close(Duration.ofSeconds(30));
        }
        Options.emit("event", "left");
    }

    /** Reports how many records of a changelog were read. */
    private static final class Restored implements StateRestoreListener {
        @Override
        public void onRestoreStart(TopicPartition changelog, String store, long begin, long end) {
        }

        @Override
        public void onBatchRestored(TopicPartition changelog, String store, long end, long count) {
        }

        @Override
        public void onRestoreEnd(TopicPartition changelog, String store, long total) {
            Options.emit("event", "restored", "partition", changelog.partition(), "count", total);
        }
    }
}
