// Connects with each properties file, writes a record and reads it back. Prints one line for each
// file; ../programs.rs describes the files and the lines.

import java.io.IOException;
import java.io.Reader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Logins {
    static final Duration LIMIT = Duration.ofSeconds(30);
    /** Larger than a TLS record. */
    static final String VALUE = "0123456789".repeat(4000);

    public static void main(String[] files) throws Exception {
        List<Callable<String>> attempts = new ArrayList<>();
        List<String> tokens = new ArrayList<>();
        for (String file : files) {
            Properties settings = load(file);
            tokens.add(settings.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
            attempts.add(() -> attempt(settings));
        }
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", String.join(",", tokens));
        var threads = Executors.newFixedThreadPool(4);
        var outcomes = threads.invokeAll(attempts);
        threads.shutdown();
        for (var outcome : outcomes) {
            System.out.println(outcome.get());
        }
    }

    static Properties load(String file) throws IOException {
        Properties settings = new Properties();
        try (Reader reader = Files.newBufferedReader(Path.of(file))) {
            settings.load(reader);
        }
        String kerberos = "java.security.krb5.conf";
        if (settings.containsKey(kerberos)) {
            System.setProperty(kerberos, settings.getProperty(kerberos));
        }
        // Without retries a connection that the broker drops is a failure.
        settings.put("retries", "0");
        settings.put("max.block.ms", Long.toString(LIMIT.toMillis()));
        settings.put("fetch.max.wait.ms", "10");
        return settings;
    }

    static String attempt(Properties settings) throws InterruptedException {
        try {
            return VALUE.equals(read(settings, write(settings))) ? "ok" : "failed: another value was read";
        } catch (ExecutionException failure) {
            Throwable cause = failure.getCause();
            String kind = cause instanceof AuthenticationException ? "refused"
                    : cause instanceof AuthorizationException ? "denied" : "failed";
            return kind + ": " + cause + (cause.getCause() == null ? "" : ": " + cause.getCause());
        }
    }

    static long write(Properties settings) throws ExecutionException, InterruptedException {
        var record = new ProducerRecord<String, String>(settings.getProperty("topic"), VALUE);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            if (settings.containsKey("session.ms")) {
                producer.send(record).get();
                Thread.sleep(Long.parseLong(settings.getProperty("session.ms")));
                producer.send(record).get();
                if (!hasRenewed(producer)) {
                    throw new IllegalStateException("the client did not log in again");
                }
            }
            return producer.send(record).get().offset();
        }
    }

    static boolean hasRenewed(KafkaProducer<String, String> producer) {
        return producer.metrics().values().stream().anyMatch(metric ->
                metric.metricName().name().equals("successful-reauthentication-total")
                        && (double) metric.metricValue() > 0);
    }

    static String read(Properties settings, long offset) {
        var partition = new TopicPartition(settings.getProperty("topic"), 0);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            return consumer.poll(LIMIT).iterator().next().value();
        }
    }
}
