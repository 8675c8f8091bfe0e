package chronik.e2e.schemas;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.SchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecord;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecordBuilder;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Confluent's Java client of the schema registry, with the commands of client.py. This release has only Avro, and no ids in headers. */
public final class Client {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int PREFIX_BYTES = 5;
    private static final Map<String, Object> KAFKA = new HashMap<>();
    private static final Map<String, Object> HTTP = new HashMap<>();

    private Client() {}

    private static byte[] serialize(SchemaRegistryClient registry, JsonNode topic) throws Exception {
        JsonNode reference = topic.get("reference"), value = topic.get("value");
        String subject = reference.get("subject").asText();
        AvroSchema referenced = new AvroSchema(reference.get("schema").asText());
        registry.register(subject, referenced);
        var references = List.of(new SchemaReference(reference.get("name").asText(), subject, registry.getVersion(subject, referenced)));
        AvroSchema parsed = (AvroSchema) registry.parseSchema("AVRO", topic.get("schema").asText(), references).orElseThrow();
        int id = registry.register(topic.get("name").asText() + "-value", parsed);

        Schema schema = parsed.rawSchema();
        GenericRecord customer = new GenericRecordBuilder(schema.getField("customer").schema()).set("name", value.at("/customer/name").asText()).build();
        GenericRecord order = new GenericRecordBuilder(schema)
                .set("number", value.get("number").asInt())
                .set("customer", customer)
                .set("items", JSON.convertValue(value.get("items"), Map.class))
                .set("coupon", value.get("coupon").asText())
                .build();
        var bytes = new ByteArrayOutputStream();
        bytes.write(ByteBuffer.allocate(PREFIX_BYTES).putInt(1, id).array());
        new GenericDatumWriter<GenericRecord>(schema).write(order, EncoderFactory.get().directBinaryEncoder(bytes, null));
        return bytes.toByteArray();
    }

    private static JsonNode deserialize(SchemaRegistryClient registry, String topic, byte[] bytes) throws Exception {
        Schema schema = (Schema) registry.getSchemaBySubjectAndId(topic + "-value", ByteBuffer.wrap(bytes).getInt(1)).rawSchema();
        var decoder = DecoderFactory.get().binaryDecoder(bytes, PREFIX_BYTES, bytes.length - PREFIX_BYTES, null);
        return JSON.readTree(new GenericDatumReader<GenericRecord>(schema).read(null, decoder).toString());
    }

    private static Object write(SchemaRegistryClient registry, JsonNode topics) throws Exception {
        for (JsonNode topic : topics) {
            byte[] value = serialize(registry, topic);
            try (var producer = new KafkaProducer<>(KAFKA, new ByteArraySerializer(), new ByteArraySerializer())) {
                producer.send(new ProducerRecord<>(topic.get("name").asText(), value)).get();
            }
        }
        return Map.of();
    }

    private static Object read(SchemaRegistryClient registry, JsonNode topics) throws Exception {
        Map<String, Set<JsonNode>> values = new HashMap<>();
        long end = System.nanoTime() + Duration.ofSeconds(30).toNanos();
        for (JsonNode topic : topics) {
            String name = topic.get("name").asText();
            Set<JsonNode> found = values.computeIfAbsent(name, any -> new HashSet<>());
            try (var consumer = new KafkaConsumer<>(KAFKA, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.assign(List.of(new TopicPartition(name, 0)));
                while (found.size() < topic.get("count").asInt()) {
                    if (System.nanoTime() - end > 0) {
                        throw new IllegalStateException("records are missing: " + found);
                    }
                    for (var record : consumer.poll(Duration.ofMillis(200))) {
                        found.add(deserialize(registry, name, record.value()));
                    }
                }
            }
        }
        return values;
    }

    public static void main(String[] arguments) throws Exception {
        JsonNode settings = JSON.readTree(arguments[0]);
        KAFKA.putAll(Map.of("bootstrap.servers", settings.get("bootstrap").asText(), "auto.offset.reset", "earliest", "fetch.max.wait.ms", 100));
        if (settings.has("user")) {
            String ca = settings.get("ca").asText(), user = settings.get("user").asText(), password = settings.get("password").asText();
            String login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"%s\" password=\"%s\";".formatted(user, password);
            KAFKA.putAll(Map.of("security.protocol", "SASL_SSL", "sasl.mechanism", "PLAIN", "sasl.jaas.config", login));
            KAFKA.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", ca));
            HTTP.putAll(Map.of("basic.auth.credentials.source", "USER_INFO", "basic.auth.user.info", user + ":" + password));
            HTTP.putAll(Map.of("schema.registry.ssl.truststore.type", "PEM", "schema.registry.ssl.truststore.location", ca));
        }
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            JsonNode command = JSON.readTree(line), topics = command.get("topics");
            Object event;
            try {
                var registry = new CachedSchemaRegistryClient(List.of(JSON.convertValue(command.get("urls"), String[].class)), 100, HTTP);
                event = Map.of("event", "done", "values", command.get("do").asText().equals("write") ? write(registry, topics) : read(registry, topics));
            } catch (Exception error) {
                event = Map.of("event", "failed", "error", error.toString(), "status", error instanceof RestClientException rest ? rest.getStatus() : 0);
            }
            System.out.write((JSON.writeValueAsString(event) + "\n").getBytes(StandardCharsets.UTF_8));
            System.out.flush();
        }
    }
}
