// The load of tests/run figures transactions. For each line "RECORDS PARTITIONS SECONDS" of its input, one
// producer commits one transaction after the other; the answer is a line of JSON.
//
//   TransactionFigures BOOTSTRAP

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Scanner;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class TransactionFigures {
    static final String TOPIC = "figures";
    static final byte[] VALUE = new byte[100];

    public static void main(String[] arguments) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]))) {
            while (admin.describeCluster().nodes().get().size() < 3) {
                Thread.sleep(100);
            }
            admin.createTopics(List.of(new NewTopic(TOPIC, 50, (short) 3))).all().get();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", TOPIC);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            Scanner commands = new Scanner(System.in).useLocale(Locale.ROOT);
            while (commands.hasNext()) {
                measure(producer, commands.nextInt(), commands.nextInt(), commands.nextDouble());
            }
        }
    }

    static void measure(KafkaProducer<byte[], byte[]> producer, int records, int partitions, double seconds) {
        List<Long> commits = new ArrayList<>();
        List<Long> wholes = new ArrayList<>();
        long began = System.nanoTime();
        long ended = began;
        int sent = 0;
        while (ended - began < seconds * 1e9) {
            long opened = ended;
            producer.beginTransaction();
            for (int i = 0; i < records; i++) {
                producer.send(new ProducerRecord<>(TOPIC, sent++ % partitions, null, VALUE));
            }
            producer.flush();
            long flushed = System.nanoTime();
            producer.commitTransaction();
            ended = System.nanoTime();
            commits.add(ended - flushed);
            wholes.add(ended - opened);
        }
        System.out.printf(Locale.ROOT, "{\"commits\": %d, \"commits_per_s\": %.1f, %s, %s}%n", commits.size(),
                commits.size() * 1e9 / (ended - began), quantiles("commit", commits), quantiles("whole", wholes));
    }

    static String quantiles(String name, List<Long> nanos) {
        nanos.sort(null);
        return String.format(Locale.ROOT, "\"%s_p50_ms\": %.2f, \"%s_p99_ms\": %.2f",
                name, nanos.get(nanos.size() / 2) / 1e6, name, nanos.get(nanos.size() * 99 / 100) / 1e6);
    }
}
