// Answers questions about schemas with Apache Avro's Java library. Each question and each answer is a line of JSON.
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class Judge {
    public static void main(String[] arguments) throws Exception {
        var mapper = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = mapper.readValue(line, String[].class);
            Object answer = words[0].equals("print") ? print(words[1]) : canRead(words[1], words[2]);
            System.out.writeBytes(mapper.writeValueAsBytes(answer));
            System.out.println();
        }
    }

    /** The text that a serializer sends for a schema file, or null if the file is invalid. */
    static String print(String text) {
        try {
            return parse(text).toString();
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    static boolean canRead(String readerText, String writerText) {
        Schema reader = parse(readerText);
        Schema writer = parse(writerText);
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().isEmpty();
        } catch (AvroRuntimeException ambiguousAlias) {
            return false;
        }
    }

    static Schema parse(String text) {
        return new Schema.Parser(NameValidator.STRICT_VALIDATOR).parse(text);
    }
}
