import static org.apache.kafka.common.config.ConfigResource.Type.*;

import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The admin calls of Strimzi's operators, and a producer of one of their users. The argument is the
 * folder of tests/deploy/strimzi.py. Each line of the input names a step; the same line says that it has passed.
 */
public class Operator {
    static Path folder;
    static Admin brokers, controllers;
    static Producer<String, String> producer;

    public static void main(String[] arguments) {
        try (Scanner steps = new Scanner(System.in)) {
            folder = Path.of(arguments[0]);
            while (steps.hasNext()) {
                String step = steps.next();
                Operator.class.getDeclaredMethod(step).invoke(null);
                System.out.println(step);
            }
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    static void cluster() throws Exception {
        brokers = Admin.create(read("brokers.properties"));
        controllers = Admin.create(read("controllers.properties"));
        for (Admin admin : List.of(brokers, controllers)) {
            until(3, () -> admin.describeCluster().nodes().get().size());
            until(Files.readString(folder.resolve("0/custom-config/cluster.id")),
                () -> admin.describeCluster().clusterId().get());
            until(29, () -> metadataVersion(admin));
        }
        var upgrade = new FeatureUpdate((short) 30, FeatureUpdate.UpgradeType.UPGRADE);
        brokers.updateFeatures(Map.of("metadata.version", upgrade), new UpdateFeaturesOptions()).all().get();
        until(30, () -> metadataVersion(controllers));
    }

    static int metadataVersion(Admin admin) throws Exception {
        var features = admin.describeFeatures().featureMetadata().get().finalizedFeatures();
        return features.get("metadata.version").maxVersionLevel();
    }

    static void settings() throws Exception {
        for (String node : List.of("0", "1", "2", "3")) {
            Admin admin = node.equals("0") ? controllers : brokers;
            var resource = new ConfigResource(BROKER, node);
            until(Set.of(), () -> differences(admin, resource));
            alter(admin, resource, "max.connections", "500");
            until(Set.of("max.connections"), () -> differences(admin, resource));
            alter(admin, resource, "max.connections", null);
        }
        var all = new ConfigResource(BROKER, "");
        alter(controllers, all, "log.retention.ms", "9000000");
        until("9000000", () -> describe(brokers, all).get("log.retention.ms").value());
    }

    /** The settings for which the operator would alter or restart a node in each of its rounds. */
    static Set<String> differences(Admin admin, ConfigResource node) throws Exception {
        Properties wanted = read(node.name() + "/custom-config/server.config");
        Set<String> names = new TreeSet<>(kafka.server.KafkaConfig.configDef().names());
        names.removeAll(Set.of("broker.id", "advertised.listeners", "broker.rack"));
        Config config = describe(admin, node);
        names.removeIf(name -> {
            ConfigEntry entry = config.get(name);
            if (!wanted.containsKey(name)) return entry == null || entry.isDefault();
            return entry != null && wanted.get(name).equals(entry.value());
        });
        return names;
    }

    static void topics() throws Exception {
        var topics = List.of(new NewTopic("orders", 1, (short) 3), new NewTopic("gone", 1, (short) 1));
        brokers.createTopics(topics).all().get();
        brokers.createPartitions(Map.of("orders", NewPartitions.increaseTo(2))).all().get();
        var orders = new ConfigResource(TOPIC, "orders");
        alter(brokers, orders, "retention.ms", "7200000");
        brokers.deleteTopics(List.of("gone")).all().get();
        until(Set.of("orders"), () -> brokers.listTopics().names().get());
        until("7200000", () -> describe(brokers, orders).get("retention.ms").value());
        until("2", () -> describe(brokers, orders).get("min.insync.replicas").value());
        until(Map.of(), () -> brokers.listPartitionReassignments().reassignments().get());
    }

    static void users() throws Exception {
        var scram = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096);
        brokers.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion("alice", scram, "word")))
            .all().get();
        until(List.of("alice"), () -> brokers.describeUserScramCredentials().users().get());
        var alice = new ClientQuotaEntity(Map.of("user", "alice"));
        var rate = new ClientQuotaAlteration.Op("producer_byte_rate", 1e6);
        brokers.alterClientQuotas(List.of(new ClientQuotaAlteration(alice, List.of(rate)))).all().get();
        until(Map.of(alice, Map.of("producer_byte_rate", 1e6)),
            () -> brokers.describeClientQuotas(ClientQuotaFilter.all()).entities().get());
        var kept = Set.of(mayWrite("alice"), mayWrite("CN=bob"));
        brokers.createAcls(kept).all().get();
        brokers.createAcls(List.of(mayWrite("gone"))).all().get();
        brokers.deleteAcls(List.of(mayWrite("gone").toFilter())).all().get();
        until(kept, () -> Set.copyOf(controllers.describeAcls(AclBindingFilter.ANY).values().get()));
    }

    static AclBinding mayWrite(String user) {
        return new AclBinding(new ResourcePattern(ResourceType.TOPIC, "orders", PatternType.LITERAL),
            new AccessControlEntry("User:" + user, "*", AclOperation.WRITE, AclPermissionType.ALLOW));
    }

    static void subscribe() throws Exception {
        var subscription = new ConfigResource(CLIENT_METRICS, "shop");
        alter(brokers, subscription, "match", "client_id=shop.*,client_software_name=apache-kafka-java");
        alter(brokers, subscription, "interval.ms", "100");
        alter(brokers, subscription, "metrics", "org.apache.kafka.producer.topic.");
        // A broker that shows this later change has the subscription and the users too.
        alter(brokers, new ConfigResource(BROKER, ""), "max.connections", "600");
        for (String node : List.of("1", "2", "3")) {
            until("600", () -> describe(brokers, new ConfigResource(BROKER, node)).get("max.connections").value());
        }
        producer = new KafkaProducer<>(read("alice.properties"), new StringSerializer(), new StringSerializer());
    }

    static void subscribeToAll() throws Exception {
        alter(brokers, new ConfigResource(CLIENT_METRICS, "shop"), "metrics", "*");
    }

    static long written;

    static void produce() throws Exception {
        long offset = producer.send(new ProducerRecord<>("orders", 0, null, "order")).get().offset();
        if (offset != written++) throw new AssertionError("the record has the offset " + offset);
    }

    /** What the operator demands before it restarts the next node. */
    static void mayRoll() throws Exception {
        until(List.of(3, 3), () -> brokers.describeTopics(List.of("orders")).allTopicNames().get()
            .get("orders").partitions().stream().map(partition -> partition.isr().size()).toList());
        until(3L, () -> {
            QuorumInfo quorum = controllers.describeMetadataQuorum().quorumInfo().get();
            Map<Integer, Long> times = new HashMap<>();
            quorum.voters().forEach(voter -> times.put(voter.replicaId(), voter.lastCaughtUpTimestamp().orElse(-1)));
            return times.values().stream().filter(time -> time > 0 && times.get(quorum.leaderId()) - time < 2000).count();
        });
    }

    static void unregister() throws Exception {
        var all = new DescribeClusterOptions().includeFencedBrokers(true);
        Callable<List<String>> nodes = () -> brokers.describeCluster(all).nodes().get().stream()
            .map(node -> node.rack() + (node.isFenced() ? " fenced" : "")).sorted().toList();
        until(List.of("zone-1", "zone-2", "zone-3 fenced"), nodes);
        brokers.unregisterBroker(3).all().get();
        until(List.of("zone-1", "zone-2"), nodes);
    }

    static Config describe(Admin admin, ConfigResource resource) throws Exception {
        return admin.describeConfigs(List.of(resource)).all().get().get(resource);
    }

    static void alter(Admin admin, ConfigResource resource, String name, String value) throws Exception {
        var type = value == null ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET;
        var change = new AlterConfigOp(new ConfigEntry(name, value), type);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
    }

    static Properties read(String name) throws IOException {
        Properties properties = new Properties();
        properties.load(new StringReader(Files.readString(folder.resolve(name))));
        return properties;
    }

    /** The node that answers may not have the latest change yet. */
    static void until(Object expected, Callable<?> ask) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
        Object found = null;
        for (; System.nanoTime() < end; Thread.sleep(20)) {
            try {
                found = ask.call();
            } catch (ExecutionException | NullPointerException missing) {
                found = missing;
            }
            if (expected.equals(found)) return;
        }
        throw new AssertionError("expected " + expected + ", found " + found);
    }
}
