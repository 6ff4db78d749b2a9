// Workers of a share group by the stock Java client: QueueWorker BOOTSTRAP QUEUE THREADS.
// They reject a record with the value "invalid", release one with the value "poison", and
// accept all others. They print "accepting ID" before they send an accept, and "done ID" when an
// accept or a reject is confirmed. An ID is partition/offset.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;

import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public class QueueWorker {
    public static void main(String[] args) {
        for (int thread = 0; thread < Integer.parseInt(args[2]); thread++) {
            String mode = thread % 2 == 0 ? "batch_optimized" : "record_limit";
            new Thread(() -> work(args[0], args[1], mode)).start();
        }
    }

    static void work(String bootstrap, String queue, String mode) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", bootstrap);
        properties.put("group.id", queue);
        properties.put("share.acknowledgement.mode", "explicit");
        properties.put("share.acquire.mode", mode);
        properties.put("max.poll.records", "20");
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(properties, text, text)) {
            consumer.subscribe(List.of(queue));
            while (true) {
                List<ConsumerRecord<String, String>> finished = new ArrayList<>();
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    AcknowledgeType verdict = record.value().equals("invalid") ? AcknowledgeType.REJECT
                        : record.value().equals("poison") ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                    if (verdict == AcknowledgeType.ACCEPT) say("accepting", record);
                    if (verdict != AcknowledgeType.RELEASE) finished.add(record);
                    consumer.acknowledge(record, verdict);
                }
                Map<TopicIdPartition, Optional<KafkaException>> results = consumer.commitSync();
                results.forEach((partition, error) -> finished.stream()
                    .filter(record -> error.isEmpty() && record.partition() == partition.partition())
                    .forEach(record -> say("done", record)));
            }
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    static void say(String what, ConsumerRecord<String, String> record) {
        System.out.println(what + " " + record.partition() + "/" + record.offset());
    }
}
