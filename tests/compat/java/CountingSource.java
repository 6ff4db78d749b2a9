// A source connector whose tasks each write 1, 2, 3 and so on, with the task's number as the key.
// A task goes on from the offset that the worker has stored.

import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

public class CountingSource extends SourceConnector {
    @Override public String version() { return "1"; }
    @Override public void start(Map<String, String> settings) { }
    @Override public void stop() { }
    @Override public ConfigDef config() { return new ConfigDef(); }
    @Override public Class<Counter> taskClass() { return Counter.class; }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> settings) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int tasks) {
        return IntStream.range(0, tasks).mapToObj(task -> Map.of("key", "task-" + task)).toList();
    }

    public static class Counter extends SourceTask {
        private String key;
        private long count;

        @Override public String version() { return "1"; }
        @Override public void stop() { }

        @Override
        public void start(Map<String, String> settings) {
            key = settings.get("key");
            Map<String, Object> stored = context.offsetStorageReader().offset(Map.of("key", key));
            count = stored == null ? 0 : (Long) stored.get("count");
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(20);
            count++;
            return List.of(new SourceRecord(Map.of("key", key), Map.of("count", count), "counted",
                    Schema.STRING_SCHEMA, key, Schema.STRING_SCHEMA, Long.toString(count)));
        }
    }
}
