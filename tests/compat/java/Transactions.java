// Commits, aborts and is fenced, and prints what consumers see; ../client_transactions.rs has the story.
// Arguments: the brokers, and one name for the topic, the group and the transactional id.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public record Transactions(String brokers, String name) {
    static final int PARTITIONS = 3;

    public static void main(String[] arguments) throws Exception {
        Transactions story = new Transactions(arguments[0], arguments[1]);
        story.write();
        story.read("read_committed");
        story.read("read_uncommitted");
    }

    void write() throws Exception {
        try (var first = producer(); var member = consumer("read_committed")) {
            member.subscribe(List.of(input().topic()));
            while (member.assignment().isEmpty()) {
                member.poll(Duration.ofMillis(20));
            }
            begin(first, member, "committed", 1);
            first.commitTransaction();
            printOffset(member);
            begin(first, member, "aborted", 2);
            first.abortTransaction();
            printOffset(member);
            begin(first, member, "fenced", 3);
            try (var second = producer()) {
                try {
                    first.commitTransaction();
                } catch (ProducerFencedException expected) {
                    System.out.println("the first producer is fenced");
                }
                printOffset(member);
                begin(second, member, "last", 4);
                second.commitTransaction();
                printOffset(member);
            }
        }
    }

    void begin(KafkaProducer<String, String> producer, KafkaConsumer<String, String> member, String value, long offset)
            throws Exception {
        producer.beginTransaction();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            producer.send(new ProducerRecord<>(name, partition, null, value)).get();
        }
        producer.sendOffsetsToTransaction(Map.of(input(), new OffsetAndMetadata(offset)), member.groupMetadata());
    }

    void printOffset(KafkaConsumer<String, String> member) {
        System.out.println("offset " + member.committed(Set.of(input())).get(input()).offset());
    }

    void read(String isolation) {
        List<String> seen = new ArrayList<>();
        try (var consumer = consumer(isolation)) {
            consumer.assign(List.of(partition(0), partition(1), partition(2)));
            consumer.seekToBeginning(consumer.assignment());
            while (seen.stream().filter(entry -> entry.endsWith("last")).count() < PARTITIONS) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    seen.add(record.partition() + "@" + record.offset() + "=" + record.value());
                }
            }
        }
        Collections.sort(seen);
        System.out.println(isolation + " " + String.join(" ", seen));
    }

    TopicPartition input() {
        return new TopicPartition(name + "-input", 0);
    }

    TopicPartition partition(int index) {
        return new TopicPartition(name, index);
    }

    KafkaProducer<String, String> producer() {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "transactional.id", name);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    KafkaConsumer<String, String> consumer(String isolation) {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", name, "group.protocol", "consumer",
                "enable.auto.commit", false, "isolation.level", isolation, "fetch.max.wait.ms", 20);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }
}
