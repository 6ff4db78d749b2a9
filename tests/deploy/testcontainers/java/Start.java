import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with the three Kafka containers of Testcontainers for Java. */
public class Start {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(System.getenv("IMAGE") + ":latest");
        try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
            kafka.start();
            carryRecord(kafka.getBootstrapServers());
        }
        var confluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        try (var kafka = new ConfluentKafkaContainer(confluent)) {
            kafka.start();
            carryRecord(kafka.getBootstrapServers());
        }
        try (var withZooKeeper = new org.testcontainers.containers.KafkaContainer(confluent)) {
            withZooKeeper.start();
            carryRecord(withZooKeeper.getBootstrapServers());
        }
    }

    private static void carryRecord(String address) throws Exception {
        if (new ProcessBuilder("../carry-record", address).inheritIO().start().waitFor() != 0) {
            throw new AssertionError(address + " carried no record");
        }
    }
}
