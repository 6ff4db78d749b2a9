// Makes the requests of ksqlDB with the stock Java client: those of its classes KafkaClusterUtil,
// KsqlAuthorizationValidatorFactory, KsqlInternalTopicUtils, KafkaTopicClientImpl and CommandStore.
// A Kafka Streams application stands for a persistent query. No code of ksqlDB runs.
//
//   KsqlCalls BOOTSTRAP

import static org.apache.kafka.common.config.ConfigResource.Type.BROKER;
import static org.apache.kafka.common.config.ConfigResource.Type.TOPIC;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;

import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.TimeWindows;

public class KsqlCalls extends Calls {
    static final String SERVICE = "default_";
    static final String COMMANDS = "_confluent-ksql-" + SERVICE + "_command_topic";
    static final String QUERY = "_confluent-ksql-" + SERVICE + "query_CTAS_TOTALS_1";

    public static void main(String[] arguments) throws Exception {
        var calls = new KsqlCalls(arguments[0]);
        calls.createTopics(calls.inspectCluster());
        calls.writeCommands();
        calls.runQuery();
        calls.dropQuery();
        calls.checkRights();
        System.exit(0);
    }

    KsqlCalls(String bootstrap) {
        super(bootstrap);
    }

    /** Returns the default replication factor. */
    short inspectCluster() throws Exception {
        var cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
        expect(true, () -> cluster.authorizedOperations().get().contains(AclOperation.DESCRIBE_CONFIGS));
        Config broker = config(BROKER, cluster.nodes().get().iterator().next().idString());
        expect("org.apache.kafka.metadata.authorizer.StandardAuthorizer", () -> broker.get("authorizer.class.name").value());
        return Short.parseShort(broker.get("default.replication.factor").value());
    }

    void createTopics(short replicas) throws Exception {
        var configs = Map.of("cleanup.policy", "delete", "min.insync.replicas", "1", "unclean.leader.election.enable", "false");
        var topics = List.of(new NewTopic(COMMANDS, 1, replicas).configs(configs),
                new NewTopic("views", 1, replicas), new NewTopic("TOTALS", 1, replicas));
        admin.createTopics(topics, new CreateTopicsOptions().validateOnly(true)).all().get();
        expect(UnknownTopicOrPartitionException.class, () -> describe(COMMANDS));
        admin.createTopics(topics).all().get();
        await((int) replicas, () -> describe(COMMANDS).partitions().get(0).replicas().size());
        // ksqlDB corrects the retention of a command topic that exists.
        var forever = new AlterConfigOp(new ConfigEntry("retention.ms", "-1"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(TOPIC, COMMANDS), List.of(forever))).all().get();
        await("-1", () -> config(TOPIC, COMMANDS).get("retention.ms").value());
        // It collects a topic's settings into a map that takes no null.
        await(List.of(), () -> config(TOPIC, COMMANDS).entries().stream().filter(entry -> entry.value() == null).toList());
    }

    /** All servers use one transactional id, so that a statement fences a concurrent one. */
    void writeCommands() throws Exception {
        try (var first = begin("first")) {
            first.commitTransaction();
        }
        try (var overtaken = begin("overtaken"); var second = begin("second")) {
            second.commitTransaction();
            try {
                overtaken.commitTransaction();
                throw new AssertionError("a fenced server committed its statement");
            } catch (ProducerFencedException | InvalidProducerEpochException fenced) {
                await(List.of("create=first", "create=second"), () -> read(COMMANDS));
            }
        }
    }

    KafkaProducer<String, String> begin(String statement) throws Exception {
        var producer = new KafkaProducer<String, String>(settings(Map.of("transactional.id", SERVICE)));
        producer.initTransactions();
        producer.beginTransaction();
        // A server reads up to the last stable offset before it validates a statement.
        read(COMMANDS);
        producer.send(new ProducerRecord<>(COMMANDS, 0, "create", statement)).get();
        return producer;
    }

    /** SELECT page, COUNT(*) FROM views WINDOW TUMBLING (SIZE 1 HOUR) GROUP BY page */
    void runQuery() throws Exception {
        long now = System.currentTimeMillis();
        try (var producer = new KafkaProducer<String, String>(settings(Map.of()))) {
            List.of("home", "cart", "home").forEach(page -> producer.send(new ProducerRecord<>("views", 0, now, "user", page)));
        }
        var builder = new StreamsBuilder();
        builder.<String, String>stream("views").groupBy((user, page) -> page)
                .windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofHours(1))).count()
                .toStream((window, count) -> window.key()).mapValues(count -> count.toString()).to("TOTALS");
        var config = new StreamsConfig(Map.of("bootstrap.servers", bootstrap, "application.id", QUERY,
                "statestore.cache.max.bytes", 0, "session.timeout.ms", 10_000,
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.start();
            await(List.of("home=1", "cart=1", "home=2"), () -> read("TOTALS"));
        }
    }

    void dropQuery() throws Exception {
        expect(2, () -> topicsOfQuery().size());
        admin.deleteTopics(topicsOfQuery()).all().get();
        await(List.of(), this::topicsOfQuery);
    }

    void checkRights() throws Exception {
        expect(true, () -> describe("views").authorizedOperations().contains(AclOperation.WRITE));
        var views = new ResourcePattern(ResourceType.TOPIC, "views", PatternType.LITERAL);
        var mayRead = new AccessControlEntry("User:ANONYMOUS", "*", AclOperation.READ, AclPermissionType.ALLOW);
        admin.createAcls(List.of(new AclBinding(views, mayRead))).all().get();
        await(Set.of(AclOperation.READ, AclOperation.DESCRIBE), () -> describe("views").authorizedOperations());
    }

    List<String> topicsOfQuery() throws Exception {
        return admin.listTopics().names().get().stream().filter(name -> name.startsWith(QUERY)).toList();
    }

    TopicDescription describe(String topic) throws Exception {
        var options = new DescribeTopicsOptions().includeAuthorizedOperations(true);
        return admin.describeTopics(List.of(topic), options).topicNameValues().get(topic).get();
    }
}
