package chronik.e2e.containers;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/**
 * Starts the image with each class of Testcontainers, writes a record and reads it. Prints a line for each: the name, the value
 * that was read, and the milliseconds from start() until the record was acknowledged.
 */
public final class Start {
    private Start() {}

    @SuppressWarnings({"deprecation", "resource"})
    public static void main(String[] arguments) throws Exception {
        DockerImageName apache = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("apache/kafka");
        DockerImageName confluent = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("confluentinc/cp-kafka");
        // The first start includes loading the classes.
        use("older", new org.testcontainers.containers.KafkaContainer(confluent), it -> it.getBootstrapServers());
        use("older-kraft", new org.testcontainers.containers.KafkaContainer(confluent).withKraft(), it -> it.getBootstrapServers());
        use("confluent", new ConfluentKafkaContainer(confluent), ConfluentKafkaContainer::getBootstrapServers);
        use("apache", new KafkaContainer(apache), KafkaContainer::getBootstrapServers);
    }

    private static <C extends GenericContainer<?>> void use(String name, C container, Function<C, String> address) throws Exception {
        try (container) {
            long began = System.nanoTime();
            container.start();
            String bootstrap = address.apply(container);
            StringSerializer out = new StringSerializer();
            try (KafkaProducer<String, String> producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), out, out)) {
                producer.send(new ProducerRecord<>("orders", "hello")).get();
            }
            long tookMs = (System.nanoTime() - began) / 1_000_000;
            Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", "g", "auto.offset.reset", "earliest");
            StringDeserializer in = new StringDeserializer();
            try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, in, in)) {
                consumer.subscribe(List.of("orders"));
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(60));
                System.out.println(name + " " + records.iterator().next().value() + " " + tookMs);
            }
        }
    }
}
