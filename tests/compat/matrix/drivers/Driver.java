// The Java client in the matrix. ../application.py describes the arguments and the lines.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public record Driver(String brokers, String topic, String group, String option) implements ConsumerRebalanceListener {
    public static void main(String[] arguments) throws Exception {
        new Driver(arguments[1], arguments[2], arguments[3], arguments[4]).obey();
        System.exit(0);
    }

    void obey() throws Exception {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers));
        boolean isTransactional = option.equals("transactional");
        if (isTransactional) {
            settings.put("transactional.id", group);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var input = new BufferedReader(new InputStreamReader(System.in));
        say("ready");
        if (isTransactional) {
            producer.initTransactions();
        }
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (line.equals("consume")) {
                new Thread(this::consume).start();
            } else if (isTransactional) {
                producer.beginTransaction();
                send(producer, line);
                // Without a flush, the client's network thread can send EndTxn before the record, if it is preempted
                // just after it has found no pending batch. Kafka and Millrace both answer INVALID_TXN_STATE then.
                producer.flush();
                producer.commitTransaction();
            } else {
                send(producer, line);
            }
        }
    }

    void send(KafkaProducer<String, String> producer, String number) {
        try {
            producer.send(new ProducerRecord<>(topic, number, number),
                (place, error) -> say(error == null ? "acknowledged " + number : "failed " + number + " " + error));
        } catch (KafkaException error) {
            say("failed " + number + " " + error);
        }
    }

    void consume() {
        Map<String, Object> settings = new HashMap<>(
            Map.of("bootstrap.servers", brokers, "group.id", group, "auto.offset.reset", "earliest"));
        if (option.equals("read-committed")) {
            settings.put("isolation.level", "read_committed");
        }
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic), this);
        while (true) {
            try {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    String start = HexFormat.of().formatHex(record.value(), 0, Math.min(8, record.value().length));
                    say("received " + record.partition() + " " + record.offset() + " " + start);
                }
            } catch (KafkaException error) {
                say("error " + error);
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        say("joined");
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

    static void say(String line) {
        System.out.println(line.replace('\n', ' '));
    }
}
