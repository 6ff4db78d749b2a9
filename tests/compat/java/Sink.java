// One step of a transactional producer, which stays in the JVM of the tools between the steps. NAME is
// its transactional id, its topic and the key of its records.
//
//   Sink BOOTSTRAP NAME begin NUMBER     begins with this record; prints producer id and epoch
//   Sink BOOTSTRAP NAME send NUMBER      one more record
//   Sink BOOTSTRAP NAME commit | abort
//   Sink BOOTSTRAP NAME crash            drops the producer, and leaves its transaction open
//   Sink BOOTSTRAP NAME resume ID EPOCH  a new producer takes that transaction over, as Flink's sink does
//   Sink BOOTSTRAP NAME level-2          it knows that the transaction began at transaction.version 2

import java.lang.reflect.Field;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.ProducerIdAndEpoch;

public class Sink {
    static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        String name = arguments[1];
        boolean isNew = !PRODUCERS.containsKey(name);
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "transactional.id", name);
        KafkaProducer<String, String> producer = PRODUCERS.computeIfAbsent(name,
                absent -> new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
        Object manager = field(producer, "transactionManager").get(producer);
        switch (arguments[2]) {
            case "begin" -> {
                if (isNew) {
                    producer.initTransactions();
                }
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name, name, arguments[3])).get();
                var now = (ProducerIdAndEpoch) field(manager, "producerIdAndEpoch").get(manager);
                System.out.print(now.producerId + " " + now.epoch);
            }
            case "send" -> producer.send(new ProducerRecord<>(name, name, arguments[3])).get();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "crash" -> PRODUCERS.remove(name).close(Duration.ZERO);
            case "resume" -> resume(manager, Long.parseLong(arguments[3]), Short.parseShort(arguments[4]));
            case "level-2" -> field(manager, "isTransactionV2Enabled").set(manager, true);
            default -> throw new IllegalArgumentException(arguments[2]);
        }
    }

    /** The client has no public way to do this. */
    static void resume(Object manager, long id, short epoch) throws Exception {
        Field state = field(manager, "currentState");
        Object open = Arrays.stream(state.getType().getEnumConstants())
                .filter(one -> one.toString().equals("IN_TRANSACTION")).findAny().orElseThrow();
        synchronized (manager) {
            field(manager, "producerIdAndEpoch").set(manager, new ProducerIdAndEpoch(id, epoch));
            field(manager, "transactionStarted").set(manager, true);
            state.set(manager, open);
        }
    }

    static Field field(Object owner, String name) throws NoSuchFieldException {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }
}
