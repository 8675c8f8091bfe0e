import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The clients of `chronik bench java`. Each line of standard input is an order in JSON. The answers are "begun" when the
 * measurement begins, and then "ended" with the results. After "failed", or at the end of the input, the process ends.
 */
public class Clients {
    static final ObjectMapper JSON = new ObjectMapper();
    static final PrintStream ANSWERS = System.out;

    public static void main(String[] arguments) throws Exception {
        var orders = new BufferedReader(new InputStreamReader(System.in));
        try {
            for (String line; (line = orders.readLine()) != null; ) {
                JsonNode order = JSON.readTree(line);
                if (order.has("tool")) {
                    tool(order);
                } else {
                    transactions(order);
                }
            }
        } catch (Throwable failure) {
            failure.printStackTrace();
            answer(Map.of("failed", failure.toString()));
        }
        System.exit(0);
    }

    static void answer(Object message) throws Exception {
        ANSWERS.println(JSON.writeValueAsString(message));
    }

    /** Runs the main class of one of Kafka's tools. The result is what it prints. */
    static void tool(JsonNode order) throws Exception {
        var main = Class.forName(order.get("tool").asText()).getMethod("main", String[].class);
        String[] arguments = JSON.treeToValue(order.get("arguments"), String[].class);
        var printed = new ByteArrayOutputStream();
        System.setOut(new PrintStream(printed, true));
        answer("begun");
        main.invoke(null, (Object) arguments);
        answer(Map.of("ended", printed.toString()));
    }

    /** Runs producers with transactions, each in its own thread. The result is the nanoseconds of each transaction. */
    static void transactions(JsonNode order) throws Exception {
        List<Writer> writers = new ArrayList<>();
        for (int number = 0; number < order.get("producers").asInt(); number++) {
            writers.add(new Writer(order, number));
        }
        ExecutorService threads = Executors.newFixedThreadPool(writers.size());
        // The first transaction connects to all brokers.
        List<Callable<Void>> starts = writers.stream().map(writer -> (Callable<Void>) writer::start).toList();
        for (Future<Void> started : threads.invokeAll(starts)) {
            started.get();
        }
        repeat(threads, writers, order.get("warm_up_seconds").asDouble());
        answer("begun");
        answer(Map.of("ended", repeat(threads, writers, order.get("seconds").asDouble())));
        writers.forEach(writer -> writer.producer.close());
        threads.shutdown();
    }

    static List<Long> repeat(ExecutorService threads, List<Writer> writers, double seconds) throws Exception {
        long end = System.nanoTime() + (long) (seconds * 1e9);
        List<Callable<List<Long>>> tasks = new ArrayList<>();
        writers.forEach(writer -> tasks.add(() -> writer.until(end)));
        List<Long> nanos = new ArrayList<>();
        for (Future<List<Long>> done : threads.invokeAll(tasks)) {
            nanos.addAll(done.get());
        }
        return nanos;
    }

    /** A producer with the default settings. Each transaction has one record for each partition. */
    static class Writer {
        final KafkaProducer<byte[], byte[]> producer;
        final String topic;
        final int partitions;
        final byte[] value;

        Writer(JsonNode order, int number) {
            topic = order.get("topic").asText();
            partitions = order.get("partitions").asInt();
            value = new byte[order.get("size").asInt()];
            String id = "bench-java-" + ProcessHandle.current().pid() + "-" + number;
            Map<String, Object> settings = Map.of("bootstrap.servers", order.get("bootstrap").asText(), "transactional.id", id);
            producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        }

        Void start() {
            producer.initTransactions();
            transaction();
            return null;
        }

        List<Long> until(long end) {
            List<Long> nanos = new ArrayList<>();
            do {
                nanos.add(transaction());
            } while (System.nanoTime() - end < 0);
            return nanos;
        }

        /** The commit fails if a record was not written. */
        long transaction() {
            long began = System.nanoTime();
            producer.beginTransaction();
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, value));
            }
            producer.commitTransaction();
            return System.nanoTime() - began;
        }
    }
}
