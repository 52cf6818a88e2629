package ringmq.migration;

import java.io.IOException;
import java.io.Reader;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;

/**
 * The clients' memory across a migration: their handles, and the messages that consumers have yet to receive.
 *
 * <p>The name of its file is the prefix of all topics and groups, so one broker can be filled more than once.
 */
public final class Ledger {
    /** A broker may start to deliver a message this long before it is due. */
    public static final long MARGIN_MS = 3000;
    private static final String EXPECTED = "expected.";

    private final Path file;
    private final Properties entries = new Properties();

    Ledger(Path file) throws IOException {
        this.file = file;
        if (Files.exists(file)) {
            try (Reader reader = Files.newBufferedReader(file)) {
                entries.load(reader);
            }
        }
    }

    void save() throws IOException {
        try (Writer writer = Files.newBufferedWriter(file)) {
            entries.store(writer, null);
        }
    }

    public String prefix() {
        return file.getFileName().toString();
    }

    public void put(String key, Object value) {
        entries.setProperty(key, value.toString());
    }

    public String get(String key) {
        return entries.getProperty(key);
    }

    public long number(String key) {
        return Long.parseLong(entries.getProperty(key, "0"));
    }

    /** The time for which delayed, timer and popped messages stay pending. */
    public long horizonMs() {
        return number("horizon") * 1000;
    }

    /** The number of comparisons so far. The first one consumes every expected message. */
    public long round() {
        return number("round");
    }

    /** Records that a consumer must receive a message. A due time of 0 means that it is available now. */
    public void expect(String id, long dueMs) {
        put(EXPECTED + id, dueMs);
    }

    long dueMs(String id) {
        return number(EXPECTED + id);
    }

    Set<String> expected() {
        Set<String> ids = new TreeSet<>();
        entries.stringPropertyNames().stream().filter(key -> key.startsWith(EXPECTED))
            .forEach(key -> ids.add(key.substring(EXPECTED.length())));
        return ids;
    }

    /** Records that a slow machine lost a race, so that additional deliveries of a message are correct. */
    public void excuse(String id, String reason) {
        put("excused." + id, reason);
    }

    /** The reason why a message, first stored at this time, may be delivered more often than expected, or null. */
    String excuseFor(String id, long storedMs) {
        // A broker stores a due message first and records its progress afterwards.
        boolean wasInProgress = dueMs(id) > 0 && storedMs <= number("stopped");
        return entries.getProperty("excused." + id, wasInProgress ? "the source delivered it as it stopped" : null);
    }
}
