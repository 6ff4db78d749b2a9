// A Flink job that copies a topic exactly once, in a local cluster. The output topic also names the
// consumer group and the transactions. NAMING is INCREMENTING or POOLING.
//
//   FlinkCopy BOOTSTRAP INPUT OUTPUT NAMING CHECKPOINT_DIRECTORY [CHECKPOINT_TO_RESTORE]

import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class FlinkCopy {
    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0], input = arguments[1], output = arguments[2];
        Configuration settings = new Configuration();
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        settings.setString("taskmanager.bind-host", "127.0.0.1");
        settings.setString("security.delegation.tokens.enabled", "false");
        settings.setString("execution.checkpointing.interval", "2 s");
        settings.setString("execution.checkpointing.dir", "file://" + arguments[4]);
        if (arguments.length > 5) {
            settings.setString("execution.state-recovery.path", "file://" + arguments[5]);
        }
        KafkaSource<String> source = KafkaSource.<String>builder()
                .setBootstrapServers(bootstrap)
                .setTopics(input)
                .setGroupId(output)
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(bootstrap)
                .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                        .setTopic(output).setValueSerializationSchema(new SimpleStringSchema()).build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(output)
                .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[3]))
                .build();
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), input).sinkTo(sink);
        flink.execute();
    }
}
