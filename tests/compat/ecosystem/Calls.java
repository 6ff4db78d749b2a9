// What RegistryCalls and KsqlCalls share: stock clients of one cluster, and checks.

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

abstract class Calls {
    final String bootstrap;
    final Admin admin;

    Calls(String bootstrap) {
        this.bootstrap = bootstrap;
        admin = Admin.create(settings(Map.of()));
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    Map<String, Object> settings(Map<String, ?> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", bootstrap);
        for (String part : List.of("key", "value")) {
            settings.put(part + ".serializer", StringSerializer.class);
            settings.put(part + ".deserializer", StringDeserializer.class);
        }
        return settings;
    }

    Config config(ConfigResource.Type type, String name) throws Exception {
        var resource = new ConfigResource(type, name);
        return admin.describeConfigs(List.of(resource)).all().get().get(resource);
    }

    /** The committed records of partition 0, as KEY=VALUE. */
    List<String> read(String topic) {
        var partition = new TopicPartition(topic, 0);
        List<String> records = new ArrayList<>();
        try (var consumer = new KafkaConsumer<String, String>(settings(Map.of("isolation.level", "read_committed")))) {
            consumer.assign(List.of(partition));
            consumer.seekToBeginning(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            while (consumer.position(partition) < end) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> records.add(record.key() + "=" + record.value()));
            }
        }
        return records;
    }

    /** Wants this result, or a request that fails with this class of error. */
    static void expect(Object wanted, Callable<?> call) throws Exception {
        expectWithin(Duration.ZERO, wanted, call);
    }

    /** The same for a change that takes time to reach every broker. */
    static void await(Object wanted, Callable<?> call) throws Exception {
        expectWithin(Duration.ofMinutes(2), wanted, call);
    }

    private static void expectWithin(Duration limit, Object wanted, Callable<?> call) throws Exception {
        Instant deadline = Instant.now().plus(limit);
        while (true) {
            Object found;
            try {
                found = call.call();
            } catch (ExecutionException failure) {
                found = failure.getCause().getClass();
            }
            if (wanted.equals(found)) return;
            if (!Instant.now().isBefore(deadline)) throw new AssertionError("wanted " + wanted + ", found " + found);
            Thread.sleep(100);
        }
    }
}
