package chronik.e2e;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;

/**
 * Prints all records of __consumer_offsets with the decoder of Kafka's coordinator and of kafka-dump-log.sh. Kafka has no
 * formatter for the records of streams groups. Fails if Kafka encodes a record differently. The argument is a broker's address.
 */
public final class GroupRecords {
    private static final String TOPIC = "__consumer_offsets";
    private static final GroupCoordinatorRecordSerde SERDE = new GroupCoordinatorRecordSerde();

    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            List<TopicPartition> all = consumer.partitionsFor(TOPIC).stream().map(it -> new TopicPartition(TOPIC, it.partition())).toList();
            consumer.assign(all);
            consumer.seekToBeginning(all);
            Map<TopicPartition, Long> ends = consumer.endOffsets(all);
            while (all.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                consumer.poll(Duration.ofMillis(100)).forEach(GroupRecords::print);
            }
        }
    }

    private static void print(ConsumerRecord<byte[], byte[]> stored) {
        ByteBuffer value = stored.value() == null ? null : ByteBuffer.wrap(stored.value());
        CoordinatorRecord record = SERDE.deserialize(ByteBuffer.wrap(stored.key()), value);
        if (!Arrays.equals(SERDE.serializeKey(record), stored.key()) || !Arrays.equals(SERDE.serializeValue(record), stored.value())) {
            throw new IllegalStateException("Kafka encodes this differently: " + record + " " + Arrays.toString(stored.value()));
        }
        System.out.println(record.key() + " " + (value == null ? null : record.value().message()));
    }
}
