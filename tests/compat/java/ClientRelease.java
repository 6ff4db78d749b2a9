// Runs ClientStory with another release of kafka-clients, in a class loader of its own.
//
//   ClientRelease RELEASE BROKERS
//
// Prints the story, an empty line, and each API with a version in which the clients sent it.

import java.net.URL;
import java.net.URLClassLoader;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.regex.Pattern;

public class ClientRelease {
    static final Pattern HEADER = Pattern.compile("apiKey=(\\w+), apiVersion=(\\d+)");

    public static void main(String[] arguments) throws Exception {
        URL slf4j = location(org.slf4j.Logger.class);
        URL[] path = {
            location(ClientRelease.class),
            slf4j,
            slf4j.toURI().resolve("clients/slf4j-jdk14-1.7.36.jar").toURL(),
            slf4j.toURI().resolve("clients/kafka-clients-" + arguments[0] + ".jar").toURL(),
        };
        Set<String> sent = new ConcurrentSkipListSet<>();
        Logger all = Logger.getLogger("org.apache.kafka");
        all.setLevel(Level.WARNING);
        Logger network = Logger.getLogger("org.apache.kafka.clients.NetworkClient");
        network.setLevel(Level.FINE);
        network.setFilter(line -> {
            HEADER.matcher(line.getMessage()).results().forEach(api -> sent.add(api.group(1) + " " + api.group(2)));
            return all.isLoggable(line.getLevel());
        });
        ClassLoader before = Thread.currentThread().getContextClassLoader();
        try (var loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader())) {
            Thread.currentThread().setContextClassLoader(loader);
            loader.loadClass("ClientStory").getMethod("play", String.class).invoke(null, arguments[1]);
        } finally {
            Thread.currentThread().setContextClassLoader(before);
            network.setFilter(null);
        }
        System.out.println();
        sent.forEach(System.out::println);
    }

    static URL location(Class<?> type) {
        return type.getProtectionDomain().getCodeSource().getLocation();
    }
}
