// Produces, consumes in a group, runs transactions and administers, with calls that every release of
// kafka-clients since 2.1 has. ClientRelease runs it.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;

import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class ClientStory {
    static String brokers;
    /** Of the topic, the group and the transactional id. */
    static String name;

    public static void play(String bootstrap) throws Exception {
        var build = new Properties();
        try (var file = AdminClient.class.getResourceAsStream("/kafka/kafka-version.properties")) {
            build.load(file);
        }
        brokers = bootstrap;
        name = "release-" + build.getProperty("version");
        System.out.println(name);
        try (AdminClient admin = AdminClient.create(settings())) {
            var topic = new NewTopic(name, 1, (short) 3).configs(Map.of("retention.ms", "7200000"));
            admin.createTopics(List.of(topic)).all().get();
            try (var producer = producer("compression.type", "gzip", "enable.idempotence", "true")) {
                producer.send(new ProducerRecord<>(name, "plain")).get();
            }
            consumeAndTransact(admin);
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, name);
            var configs = admin.describeConfigs(List.of(resource)).all().get().get(resource);
            System.out.println("retention " + configs.get("retention.ms").value());
            until(() -> outcome(admin.deleteConsumerGroups(List.of(name)).all()).equals("ok"));
            System.out.println("delete the group again: " + outcome(admin.deleteConsumerGroups(List.of(name)).all()));
            System.out.println("delete the topic: " + outcome(admin.deleteTopics(List.of(name)).all()));
            if (name.equals("release-4.4.0")) {
                int active = admin.describeMetadataQuorum().quorumInfo().get().leaderId();
                System.out.println("unregister an unknown controller: " + unregister(admin, 99));
                System.out.println("unregister a standby controller: " + unregister(admin, active % 3 + 1));
            }
        }
    }

    static void consumeAndTransact(AdminClient admin) throws Exception {
        var partition = new TopicPartition(name, 0);
        Callable<Long> committed =
                () -> admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get().get(partition).offset();
        var settings = settings("group.id", name, "auto.offset.reset", "earliest", "enable.auto.commit", "false",
                "isolation.level", "read_committed", "fetch.max.wait.ms", "20");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                var producer = producer("transactional.id", name)) {
            consumer.subscribe(List.of(name));
            read(consumer);
            consumer.commitSync();
            System.out.println("offset " + committed.call());

            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(name, "aborted")).get();
            producer.abortTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(name, "committed")).get();
            // The old call takes the group's name, the new one its metadata (KIP-447).
            Object group = name.startsWith("release-2.1.") ? name : consumer.groupMetadata();
            KafkaProducer.class.getMethod("sendOffsetsToTransaction", Map.class, group.getClass())
                    .invoke(producer, Map.of(partition, new OffsetAndMetadata(3)), group);
            producer.commitTransaction();
            read(consumer);
            until(() -> committed.call() != 1);
            System.out.println("offset " + committed.call());

            var described = admin.describeConsumerGroups(List.of(name)).all().get().get(name);
            System.out.println("members " + described.members().size());
            System.out.println("delete the group in use: " + outcome(admin.deleteConsumerGroups(List.of(name)).all()));
        }
    }

    static void read(KafkaConsumer<String, String> consumer) throws Exception {
        var found = new ArrayList<String>();
        until(() -> {
            consumer.poll(Duration.ofMillis(100)).forEach(record -> found.add(record.offset() + "=" + record.value()));
            return !found.isEmpty();
        });
        System.out.println("read " + found);
    }

    /** By reflection, since this file is compiled with an older release. */
    static String unregister(AdminClient admin, int id) throws Exception {
        Object result = AdminClient.class.getMethod("unregisterController", int.class).invoke(admin, id);
        return outcome((KafkaFuture<?>) result.getClass().getMethod("all").invoke(result));
    }

    static String outcome(KafkaFuture<?> call) throws InterruptedException {
        try {
            call.get();
            return "ok";
        } catch (ExecutionException failure) {
            return failure.getCause().getClass().getSimpleName();
        }
    }

    static void until(Callable<Boolean> holds) throws Exception {
        long deadline = System.nanoTime() + Duration.ofMinutes(1).toNanos();
        while (!holds.call()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("the state was not reached within a minute");
            }
            Thread.sleep(10);
        }
    }

    static KafkaProducer<String, String> producer(String... pairs) {
        return new KafkaProducer<>(settings(pairs), new StringSerializer(), new StringSerializer());
    }

    static Properties settings(String... pairs) {
        var settings = new Properties();
        settings.put("bootstrap.servers", brokers);
        for (int i = 0; i < pairs.length; i += 2) {
            settings.put(pairs[i], pairs[i + 1]);
        }
        return settings;
    }
}
