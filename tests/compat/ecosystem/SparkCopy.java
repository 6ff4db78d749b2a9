// Local Spark jobs that copy the topic `numbers`: a batch into `whole`, a batch from a time on into
// `recent`, then structured streaming into `streamed`. At each line of standard input the stream
// stops and starts again from its checkpoint.
//
//   SparkCopy BOOTSTRAP TIMESTAMP_MS CHECKPOINT_DIRECTORY

import java.util.Map;
import java.util.Scanner;

import org.apache.spark.sql.SparkSession;

public class SparkCopy {
    public static void main(String[] arguments) throws Exception {
        SparkSession spark = SparkSession.builder().master("local[2]")
                .config("spark.driver.host", "127.0.0.1")
                .config("spark.ui.enabled", false)
                .config("spark.log.level", "WARN")
                .getOrCreate();
        var brokers = Map.of("kafka.bootstrap.servers", arguments[0]);
        var batches = Map.of("whole", Map.of("startingOffsets", "earliest"),
                "recent", Map.of("startingTimestamp", arguments[1]));
        batches.forEach((topic, start) -> spark
                .read().format("kafka").options(brokers).option("subscribe", "numbers").options(start).load()
                .write().format("kafka").options(brokers).option("topic", topic).save());
        Scanner restarts = new Scanner(System.in);
        while (true) {
            var query = spark.readStream().format("kafka").options(brokers).option("subscribePattern", "num.*")
                    .option("startingOffsets", "earliest").option("maxOffsetsPerTrigger", 500).load()
                    .writeStream().format("kafka").options(brokers).option("topic", "streamed")
                    .option("checkpointLocation", arguments[2]).start();
            restarts.nextLine();
            query.processAllAvailable();
            query.stop();
            System.out.println("stream stopped");
        }
    }
}
