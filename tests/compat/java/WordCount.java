// An instance of a Kafka Streams application that counts words exactly once. It writes every count,
// so the counts of a word must be 1, 2, 3 and so on.
//
//   WordCount BOOTSTRAP INSTANCE STATE_DIRECTORY [streams]
//
// With `streams` it uses that group protocol, and its id and its topics begin with `streams-`.

import java.util.List;
import java.util.Properties;

import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

public class WordCount {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        String prefix = arguments.length > 3 ? arguments[3] + "-" : "";
        if (prefix.isEmpty()) {
            settings.put("group.instance.id", arguments[1]);
            settings.put("heartbeat.interval.ms", 300);
        } else {
            settings.put("group.protocol", arguments[3]);
            settings.put("client.id", arguments[1]);
        }
        settings.put("state.dir", arguments[2]);
        settings.put("application.id", prefix + "word-count");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("fetch.max.wait.ms", 100);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(prefix + "lines")
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word)
                .count()
                .toStream()
                .mapValues(count -> count.toString())
                .to(prefix + "word-counts");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, before) -> System.out.println("now " + state));
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.SHUTDOWN_CLIENT);
        streams.start();
    }
}
