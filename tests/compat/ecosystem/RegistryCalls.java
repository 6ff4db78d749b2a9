// Makes the requests of Confluent's Schema Registry with the stock Java client: those of its classes
// KafkaStore and SchemaRegistryCoordinator. No code of the registry runs.
//
//   RegistryCalls BOOTSTRAP

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.kafka.common.config.ConfigResource.Type.TOPIC;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

import org.apache.kafka.clients.ApiVersions;
import org.apache.kafka.clients.ClientUtils;
import org.apache.kafka.clients.GroupRebalanceConfig;
import org.apache.kafka.clients.Metadata;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.internals.AbstractCoordinator;
import org.apache.kafka.clients.consumer.internals.ConsumerNetworkClient;
import org.apache.kafka.clients.consumer.internals.ConsumerUtils;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.internals.ClusterResourceListeners;
import org.apache.kafka.common.message.JoinGroupRequestData.JoinGroupRequestProtocol;
import org.apache.kafka.common.message.JoinGroupRequestData.JoinGroupRequestProtocolCollection;
import org.apache.kafka.common.message.JoinGroupResponseData.JoinGroupResponseMember;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.utils.LogContext;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Timer;

public class RegistryCalls extends Calls {
    static final String SCHEMAS = "_schemas", GROUP = "schema-registry";

    public static void main(String[] arguments) throws Exception {
        var calls = new RegistryCalls(arguments[0]);
        calls.storeSchemas();
        calls.electLeaders();
        System.exit(0);
    }

    RegistryCalls(String bootstrap) {
        super(bootstrap);
    }

    void storeSchemas() throws Exception {
        expect(false, () -> admin.listTopics().names().get().contains(SCHEMAS));
        int brokers = admin.describeCluster().nodes().get().size();
        var topic = List.of(new NewTopic(SCHEMAS, 1, (short) brokers).configs(Map.of("cleanup.policy", "compact")));
        admin.createTopics(topic).all().get();
        // The registry finds the end of the new log by a write, which it does not retry.
        try (var producer = new KafkaProducer<String, String>(settings(Map.of("acks", "-1", "retries", 0)))) {
            expect(0L, () -> producer.send(new ProducerRecord<>(SCHEMAS, 0, "NOOP", null)).get().offset());
            expect(1L, () -> producer.send(new ProducerRecord<>(SCHEMAS, 0, "orders", "string")).get().offset());
        }
        // A second instance checks the topic and reads it.
        expect(TopicExistsException.class, () -> admin.createTopics(topic).all().get());
        expect(List.of(brokers), () -> admin.describeTopics(List.of(SCHEMAS)).allTopicNames().get().get(SCHEMAS)
                .partitions().stream().map(partition -> partition.replicas().size()).toList());
        expect("compact", () -> config(TOPIC, SCHEMAS).get("cleanup.policy").value());
        expect(List.of("NOOP=null", "orders=string"), () -> read(SCHEMAS));
    }

    void electLeaders() throws Exception {
        Member second = join(8082);
        await(second.identity, () -> second.leader);
        Member first = join(8081);
        await(List.of(first.identity, first.identity), () -> List.of(first.leader, second.leader));
        var group = admin.describeClassicGroups(List.of(GROUP)).all().get().get(GROUP);
        expect(List.of("sr", "v0", 2), () -> List.of(group.protocol(), group.protocolData(), group.members().size()));
        first.isLeaving = true;
        await(second.identity, () -> second.leader);
    }

    Member join(int port) {
        var config = new ConsumerConfig(settings(Map.of("group.id", GROUP, "session.timeout.ms", 10_000)));
        var metadata = new Metadata(100, 1_000, 300_000, new LogContext(), new ClusterResourceListeners());
        metadata.bootstrap(ClientUtils.parseAndValidateAddresses(config));
        var network = ConsumerUtils.createConsumerNetworkClient(
                config, new Metrics(), new LogContext(), new ApiVersions(), Time.SYSTEM, metadata, null, 100, null);
        var member = new Member(config, network, "{\"host\":\"127.0.0.1\",\"port\":" + port + "}");
        new Thread(member).start();
        return member;
    }

    /** Metadata and assignments are JSON, which a broker must pass on unread. The least identity leads. */
    static class Member extends AbstractCoordinator implements Runnable {
        final String identity;
        volatile String leader = "";
        volatile boolean isLeaving;

        Member(ConsumerConfig config, ConsumerNetworkClient network, String identity) {
            super(new GroupRebalanceConfig(config, GroupRebalanceConfig.ProtocolType.CONSUMER),
                    new LogContext(), network, new Metrics(), "registry", Time.SYSTEM);
            this.identity = identity;
        }

        @Override
        public void run() {
            while (!isLeaving) {
                ensureActiveGroup();
                pollHeartbeat(time.milliseconds());
                client.poll(time.timer(100));
            }
            close();
        }

        @Override protected String protocolType() { return "sr"; }
        @Override protected boolean onJoinPrepare(Timer timer, int generation, String id) { return true; }

        @Override
        protected JoinGroupRequestProtocolCollection metadata() {
            var protocols = new JoinGroupRequestProtocolCollection();
            protocols.add(new JoinGroupRequestProtocol().setName("v0").setMetadata(identity.getBytes(UTF_8)));
            return protocols;
        }

        @Override
        protected Map<String, ByteBuffer> onLeaderElected(
                String id, String protocol, List<JoinGroupResponseMember> members, boolean skipsAssignment) {
            String least = members.stream().map(member -> new String(member.metadata(), UTF_8)).min(String::compareTo).get();
            return members.stream().collect(Collectors.toMap(member -> member.memberId(), member -> UTF_8.encode(least)));
        }

        @Override
        protected void onJoinComplete(int generation, String id, String protocol, ByteBuffer assignment) {
            leader = UTF_8.decode(assignment).toString();
        }
    }
}
