import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The input and output of the Java drivers, in Java 8. tests/src/harness/driver.rs describes them.
 *
 * @param <P> the client's producer
 */
abstract class Driver<P> {
    /** The first request of a JVM on a busy host takes longer than the default. */
    static final int REQUEST_TIMEOUT_SECONDS = 30;

    private static final Map<String, CompletableFuture<Boolean>> VERDICTS = new ConcurrentHashMap<>();
    private static final AtomicInteger DELIVERIES = new AtomicInteger();

    private final Map<String, P> producers = new HashMap<>();

    abstract P producer(String name, String server) throws Exception;

    /** Returns the message's ID. */
    abstract String send(P producer, String topic, String tag, byte[] body) throws Exception;

    abstract void consume(String name, String server, String topic, String group, boolean broadcasts) throws Exception;

    /** Reports a delivery, and waits until the test has accepted or failed it. */
    static boolean isAccepted(String name, byte[] body) {
        String number = Integer.toString(DELIVERIES.incrementAndGet());
        CompletableFuture<Boolean> verdict = new CompletableFuture<>();
        VERDICTS.put(number, verdict);
        print("GOT " + name + " " + number + " " + new String(body, StandardCharsets.UTF_8));
        return verdict.join();
    }

    private static void print(String line) {
        System.out.println(line.replace('\n', ' '));
    }

    void run() {
        ExecutorService commands = Executors.newSingleThreadExecutor();
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            String[] words = input.nextLine().split(" ");
            if (words.length == 2) {
                VERDICTS.remove(words[1]).complete(words[0].equals("accept"));
                continue;
            }
            commands.execute(() -> {
                try {
                    print("DONE " + words[1] + " " + execute(words));
                } catch (Throwable error) {
                    print("ERROR " + words[1] + " " + error + ", caused by " + error.getCause());
                }
            });
        }
        // The client's threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }

    private String execute(String[] words) throws Exception {
        String name = words[1];
        String server = words[2];
        if (words[0].equals("consume")) {
            consume(name, server, words[3], words[4], words[5].equals("BROADCASTING"));
            return "";
        }
        if (!producers.containsKey(server)) {
            producers.put(server, producer(name, server));
        }
        return send(producers.get(server), words[3], words[4], words[5].getBytes(StandardCharsets.UTF_8));
    }
}
