package chronik.e2e;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs several of Kafka's programs in one process, because the start of Java takes most of their time.
 *
 * <p>Each line of standard input is a JSON array. [NAME, CLASS, ARGUMENT...] calls a main method, and [NAME] calls the shutdown
 * hook of that program. The output is {"program":..,"line":..} for each line that a program prints, and
 * {"program":..,"status":..} when a call has returned.
 */
public final class Programs {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final PrintStream OUT = System.out;
    /** The program that has started the thread. */
    private static final InheritableThreadLocal<Program> CURRENT = new InheritableThreadLocal<>();

    private static final class Program {
        final String name;
        final ByteArrayOutputStream line = new ByteArrayOutputStream();
        volatile Runnable hook;
        volatile int status;

        Program(String name) {
            this.name = name;
        }

        void emit(String field, Object value) {
            OUT.println(JSON.valueToTree(Map.of("program", name, field, value)).toString());
        }

        void write(int next) {
            if (next == '\n') {
                emit("line", line.toString(StandardCharsets.UTF_8));
                line.reset();
            } else {
                line.write(next);
            }
        }

        void call(String[] words) {
            CURRENT.set(this);
            try {
                if (words.length == 1) {
                    hook.run();
                } else {
                    Object arguments = Arrays.copyOfRange(words, 2, words.length);
                    Class.forName(words[1]).getMethod("main", String[].class).invoke(null, arguments);
                }
            } catch (ReflectiveOperationException | RuntimeException e) {
                e.printStackTrace();
                status = -1;
            }
            emit("status", status);
        }
    }

    public static void main(String[] arguments) throws Exception {
        System.setOut(new PrintStream(new OutputStream() {
            @Override
            public void write(int next) {
                CURRENT.get().write(next);
            }
        }, true, StandardCharsets.UTF_8));
        Exit.setShutdownHookAdder((name, hook) -> CURRENT.get().hook = hook);
        Exit.setExitProcedure((status, message) -> CURRENT.get().status = status);
        Map<String, Program> programs = new HashMap<>();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = JSON.readValue(line, String[].class);
            Program program = programs.computeIfAbsent(words[0], Program::new);
            new Thread(() -> program.call(words)).start();
        }
        Runtime.getRuntime().halt(0);
    }
}
