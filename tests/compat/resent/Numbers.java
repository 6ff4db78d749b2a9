import java.util.ArrayList;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** SERVER TOPIC COUNT: writes numbers in small batches, and fails unless all are acknowledged. */
public class Numbers {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "batch.size", 1024, "linger.ms", 200);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var sent = new ArrayList<Future<?>>();
            for (int number = 0; number < Integer.parseInt(arguments[2]); number++) {
                sent.add(producer.send(new ProducerRecord<>(arguments[1], String.format("%080d", number))));
            }
            for (var record : sent) {
                record.get();
            }
        }
    }
}
