package chronik.e2e;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

/**
 * Reads a topic whose values begin and end with their offsets, and fails at the first record that is missing, repeated or
 * incomplete. Arguments: bootstrap, topic, partitions, records in each partition, bytes of a value.
 */
public final class Numbered {
    public static void main(String[] words) {
        long[] next = new long[Integer.parseInt(words[2])];
        long left = next.length * Long.parseLong(words[3]);
        int bytes = Integer.parseInt(words[4]);
        Map<String, Object> config = Map.of("bootstrap.servers", words[0], "auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(config, new ByteBufferDeserializer(), new ByteBufferDeserializer())) {
            var partitions = IntStream.range(0, next.length).mapToObj(index -> new TopicPartition(words[1], index)).toList();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (left > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    long expected = next[record.partition()]++;
                    ByteBuffer value = record.value().slice();
                    if (record.offset() != expected || value.limit() != bytes || value.getLong(0) != expected
                            || value.getLong(bytes - 8) != expected) {
                        throw new IllegalStateException("expected offset " + expected + ", got " + record);
                    }
                    left--;
                }
            }
        }
    }
}
