package chronik.e2e.avro;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.BufferedWriter;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStreamWriter;
import java.util.ArrayList;
import java.util.List;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Parses, prints and compares pairs of schemas.
 *
 * <p>A line of input has two schemas with a tab between them. A schema is the texts of its references and then its own, with
 * U+001F between them. A line of output has four parts with tabs between them: both printed schemas, or "invalid: " and the
 * reason; whether the first reads the second; and whether the second reads the first.
 */
public final class Verdicts {
    private record Parsed(Schema schema, String printed) {}

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        try (var output = new BufferedWriter(new OutputStreamWriter(System.out, UTF_8))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] pair = line.split("\t");
                Parsed first = parse(pair[0]);
                Parsed second = parse(pair[1]);
                output.write(String.join("\t", first.printed, second.printed, reads(first, second), reads(second, first)));
                output.write('\n');
            }
        }
    }

    // Only the deprecated method leaves the types of references as names.
    @SuppressWarnings("deprecation")
    private static Parsed parse(String texts) {
        try {
            var parser = new Schema.Parser();
            List<Schema> referenced = List.of();
            Schema schema = null;
            for (String text : texts.split("\u001f")) {
                referenced = new ArrayList<>(parser.getTypes().values());
                schema = parser.parse(text);
            }
            return new Parsed(schema, referenced.isEmpty() ? schema.toString() : schema.toString(referenced, false));
        } catch (RuntimeException error) {
            return new Parsed(null, "invalid: " + error.toString().replaceAll("\\s", " "));
        }
    }

    private static String reads(Parsed reader, Parsed writer) {
        if (reader.schema == null || writer.schema == null) {
            return "none";
        }
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader.schema, writer.schema);
            return result.getType() == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE ? "yes" : "no";
        } catch (AvroRuntimeException error) {
            if (error.getMessage().contains("matches multiple fields")) {
                return "ambiguous";
            }
            throw error;
        }
    }
}
