import java.net.InetAddress;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.network.ClientInformation;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.AppInfoParser;
import org.apache.kafka.common.utils.SecurityUtils;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizationResult;

/**
 * Records the verdicts of Kafka's StandardAuthorizer on random rules and questions:
 *
 * <pre>java -cp "$KAFKA_HOME/libs/*" RecordVerdicts.java > verdicts.txt</pre>
 *
 * The first paragraph has the questions; the name "?" asks for any resource of the type. Each later
 * paragraph has rules, and then one letter for each question: y is allowed, n is denied, and d is
 * allowed only with allow.everyone.if.no.acl.found.
 *
 * No question has a name such as "*a": Kafka skips the wildcard for it (see docs/reference/differences.md).
 */
public class RecordVerdicts {
    static final Random RANDOM = new Random(1);
    static final String TYPES = "TOPIC TOPIC TOPIC GROUP";
    static final String NAMES = "a aa ab aba abb abba ac b ba h *";
    static final String PRINCIPALS = "User:x User:x User:y Group:x";
    static final String HOSTS = "127.0.0.1 0:0:0:0:0:0:0:1";
    static final String OPERATIONS =
        "READ WRITE WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS";

    public static void main(String[] arguments) throws Exception {
        System.out.println("# Kafka " + AppInfoParser.getVersion() + ", by RecordVerdicts.java");
        List<String> questions =
            lines(400, TYPES, NAMES + " abc c ? ? ? ?", PRINCIPALS, HOSTS, OPERATIONS);
        for (int set = 0; set < 64; set++) {
            System.out.println();
            List<String> rules = lines(set / 2, "ALLOW ALLOW DENY", "LITERAL PREFIXED", TYPES,
                NAMES + " *a", PRINCIPALS + " User:* User:* Group:*", HOSTS + " * * *",
                OPERATIONS + " ALL ALL ALL");
            StandardAuthorizer closed = authorizer(rules, false);
            StandardAuthorizer open = authorizer(rules, true);
            for (String question : questions) {
                System.out.print(allows(closed, question) ? 'y' : allows(open, question) ? 'd' : 'n');
            }
            System.out.println();
        }
    }

    /** Prints and returns different lines, each with one random word of every column. */
    static List<String> lines(int count, String... columns) {
        Set<String> lines = new LinkedHashSet<>();
        while (lines.size() < count) {
            List<String> line = new ArrayList<>();
            for (String column : columns) {
                String[] words = column.split(" ");
                line.add(words[RANDOM.nextInt(words.length)]);
            }
            lines.add(String.join(" ", line));
        }
        lines.forEach(System.out::println);
        return List.copyOf(lines);
    }

    static StandardAuthorizer authorizer(List<String> rules, boolean open) {
        StandardAuthorizer authorizer = new StandardAuthorizer();
        authorizer.configure(Map.of("allow.everyone.if.no.acl.found", String.valueOf(open)));
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        for (String rule : rules) {
            String[] words = rule.split(" ");
            authorizer.addAcl(Uuid.randomUuid(), new StandardAcl(ResourceType.valueOf(words[2]),
                words[3], PatternType.valueOf(words[1]), words[4], words[5],
                AclOperation.valueOf(words[6]), AclPermissionType.valueOf(words[0])));
        }
        authorizer.completeInitialLoad();
        return authorizer;
    }

    static boolean allows(StandardAuthorizer authorizer, String question) throws Exception {
        String[] words = question.split(" ");
        RequestContext context = new RequestContext(
            new RequestHeader(ApiKeys.METADATA, (short) 1, "", 0), "", InetAddress.getByName(words[3]),
            SecurityUtils.parseKafkaPrincipal(words[2]), new ListenerName("SSL"), SecurityProtocol.SSL,
            ClientInformation.EMPTY, false);
        ResourceType type = ResourceType.valueOf(words[0]);
        AclOperation operation = AclOperation.valueOf(words[4]);
        ResourcePattern resource = new ResourcePattern(type, words[1], PatternType.LITERAL);
        Action action = new Action(operation, resource, 1, false, false);
        AuthorizationResult result = words[1].equals("?")
            ? authorizer.authorizeByResourceType(context, operation, type)
            : authorizer.authorize(context, List.of(action)).get(0);
        return result == AuthorizationResult.ALLOWED;
    }
}
