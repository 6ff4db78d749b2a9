// Java's load for tests/run figures sweep. One JVM runs all shapes, so that it stays warm. Each line of the input is a command:
//
//   begin NAME=VALUE ...   starts clients. The names are topic, the fields of harness/shapes.py, filled (the records that
//                          a consumer reads before it begins again; 0 for never), producer.SETTING and consumer.SETTING
//   count
//   end                    stops the clients
//
// Each answer is a line of JSON: the records that were received, or without consumers acknowledged; the clients that
// have had a record; the clock in seconds; and whether a client has failed. The reason goes to standard error.

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class SweepLoad {
    static final byte[] TEXT = text();
    static final Duration POLL = Duration.ofMillis(20);

    final Map<String, String> options = new HashMap<>();
    final List<Thread> threads = new ArrayList<>();
    final String topic;
    final AtomicLongArray acknowledged;
    final AtomicLongArray received;
    volatile boolean isOver;
    volatile Throwable failure;

    public static void main(String[] arguments) throws Exception {
        SweepLoad load = null;
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine();) {
            String[] words = lines.nextLine().split(" ");
            if (words[0].equals("begin")) {
                load = new SweepLoad(Arrays.copyOfRange(words, 1, words.length));
            } else if (words[0].equals("end")) {
                load.end();
            }
            load.report();
        }
    }

    SweepLoad(String[] words) {
        for (String word : words) {
            String[] option = word.split("=", 2);
            options.put(option[0], option[1]);
        }
        topic = options.get("topic");
        acknowledged = new AtomicLongArray(number("producers"));
        received = new AtomicLongArray(number("consumers"));
        boolean isQueue = options.get("reading").equals("queue");
        IntStream.range(0, acknowledged.length()).forEach(place -> start(() -> produce(place)));
        IntStream.range(0, received.length()).forEach(place -> start(isQueue ? () -> work(place) : () -> consume(place)));
    }

    void start(Runnable client) {
        Thread thread = new Thread(client);
        thread.setUncaughtExceptionHandler((failed, error) -> failure = error);
        thread.start();
        threads.add(thread);
    }

    int number(String name) {
        return Integer.parseInt(options.get(name));
    }

    Map<String, Object> settings(String prefix) {
        Map<String, Object> settings = new HashMap<>();
        options.forEach((name, value) -> {
            if (name.startsWith(prefix)) {
                settings.put(name.substring(prefix.length()), value);
            }
        });
        return settings;
    }

    void produce(int place) {
        int size = number("record_bytes");
        int rate = number("rate");
        int partitions = number("partitions");
        int inTransaction = number("transaction_records");
        Map<String, Object> settings = settings("producer.");
        if (inTransaction > 0) {
            settings.put("transactional.id", topic + "-" + place);
        }
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        if (inTransaction > 0) {
            producer.initTransactions();
            producer.beginTransaction();
        }
        long began = System.nanoTime();
        for (long sent = 0; !isOver; sent++) {
            if (rate > 0) {
                LockSupport.parkNanos(began + sent * 1_000_000_000 / rate - System.nanoTime());
            }
            int start = (int) (sent * size % (TEXT.length - size));
            byte[] value = Arrays.copyOfRange(TEXT, start, start + size);
            producer.send(new ProducerRecord<>(topic, (int) (sent % partitions), null, value), (written, error) -> {
                if (error == null) {
                    acknowledged.incrementAndGet(place);
                } else if (!isOver) {
                    failure = error;
                }
            });
            if (inTransaction > 0 && (sent + 1) % inTransaction == 0) {
                producer.commitTransaction();
                producer.beginTransaction();
            }
        }
        if (inTransaction > 0) {
            producer.abortTransaction();
        }
        producer.close(Duration.ZERO);
    }

    void consume(int place) {
        String reading = options.get("reading");
        boolean isAssigned = reading.equals("assign");
        int filled = number("filled");
        Map<String, Object> settings = settings("consumer.");
        if (!isAssigned) {
            settings.put("group.id", reading.equals("group") ? topic : topic + "-" + place);
        }
        var all = IntStream.range(0, number("partitions")).mapToObj(index -> new TopicPartition(topic, index)).toList();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            if (isAssigned) {
                consumer.assign(all);
            } else {
                consumer.subscribe(List.of(topic));
            }
            while (!isOver) {
                int count = consumer.poll(POLL).count();
                long total = received.addAndGet(place, count);
                if (count > 0 && !isAssigned) {
                    consumer.commitAsync();
                }
                if (count > 0 && filled > 0 && total % filled == 0) {
                    all.forEach(partition -> consumer.seek(partition, 0));
                }
            }
        }
    }

    void work(int place) {
        Map<String, Object> settings = settings("consumer.");
        settings.keySet().removeAll(List.of("auto.offset.reset", "enable.auto.commit", "isolation.level"));
        settings.put("group.id", topic);
        try (var worker = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            worker.subscribe(List.of(topic));
            while (!isOver) {
                received.addAndGet(place, worker.poll(POLL).count());
            }
        }
    }

    void end() throws InterruptedException {
        isOver = true;
        for (Thread thread : threads) {
            thread.join();
        }
    }

    void report() {
        if (failure != null) {
            System.err.println(topic + ": " + failure);
        }
        AtomicLongArray done = received.length() > 0 ? received : acknowledged;
        long[] counts = IntStream.range(0, done.length()).mapToLong(done::get).toArray();
        System.out.printf(Locale.ROOT, "{\"records\": %d, \"busy\": %d, \"seconds\": %f, \"failed\": %d}%n", Arrays.stream(counts).sum(),
            Arrays.stream(counts).filter(count -> count > 0).count(), System.nanoTime() / 1e9, failure == null ? 0 : 1);
    }

    /** Words in a random order, which compress like text. */
    static byte[] text() {
        Random random = new Random(0);
        String[] words = new String[4000];
        Arrays.setAll(words, place -> new String(random.ints(7, 'a', 'z' + 1).toArray(), 0, 7) + " ");
        StringBuilder text = new StringBuilder();
        random.ints(1 << 20, 0, words.length).forEach(place -> text.append(words[place]));
        return text.toString().getBytes(StandardCharsets.US_ASCII);
    }
}
