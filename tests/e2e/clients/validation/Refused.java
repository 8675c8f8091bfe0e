import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Writes valid and invalid records to the topic `orders`: Refused.java BROKERS. See tests/e2e/validation. */
public class Refused {
    public static void main(String[] words) {
        for (boolean isTransactional : new boolean[] {false, true}) {
            Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", words[0], "linger.ms", 30_000));
            if (isTransactional) {
                settings.put("transactional.id", "shop");
            }
            try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
                if (isTransactional) {
                    producer.initTransactions();
                    producer.beginTransaction();
                }
                write(producer, "1", "\"2\"", "\"3\"");
                if (isTransactional) {
                    producer.abortTransaction();
                    producer.beginTransaction();
                }
                write(producer, "4");
                if (isTransactional) {
                    producer.commitTransaction();
                }
            }
        }
    }

    /** Writes one batch, and prints the result of each record. */
    private static void write(KafkaProducer<byte[], byte[]> producer, String... prices) {
        for (String price : prices) {
            byte[] value = ("\0\0\0\0\1{\"price\":" + price + "}").getBytes(StandardCharsets.UTF_8);
            producer.send(
                    new ProducerRecord<>("orders", 0, null, value),
                    (stored, error) -> System.out.println(error == null ? "stored" : error));
        }
        producer.flush();
    }
}
