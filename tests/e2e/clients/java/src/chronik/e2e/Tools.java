package chronik.e2e;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's tools one after the other in one JVM, which saves two seconds of processor time for each. A line of the input is a
 * JSON array: a class and its arguments. The answer is {"event":"ran","ok":..,"output":..}.
 */
public final class Tools {
    /** Ends a tool instead of the JVM. */
    private static final class Exited extends Error {
        private static final long serialVersionUID = 1;
        final int status;

        Exited(int status, String message) {
            super(message);
            this.status = status;
        }
    }

    public static void main(String[] unused) throws Exception {
        Exit.setExitProcedure((status, message) -> {
            throw new Exited(status, message);
        });
        PrintStream out = System.out;
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = new ObjectMapper().readValue(line, String[].class);
            ByteArrayOutputStream output = new ByteArrayOutputStream();
            System.setOut(new PrintStream(output, true, StandardCharsets.UTF_8));
            boolean ok = run(words[0], Arrays.copyOfRange(words, 1, words.length));
            System.setOut(out);
            Options.emit("event", "ran", "ok", ok, "output", output.toString(StandardCharsets.UTF_8));
        }
        Runtime.getRuntime().halt(0);
    }

    private static boolean run(String tool, String[] arguments) throws ReflectiveOperationException {
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
            return true;
        } catch (InvocationTargetException thrown) {
            if (thrown.getCause() instanceof Exited exited) {
                return exited.status == 0;
            }
            thrown.getCause().printStackTrace(System.out);
            return false;
        }
    }
}
