package ringmq.conformance.compare;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;

/** The response of one cluster, as named fields in which ids and times are normalized. */
public final class Observation {
    public static final String CODE = "code";
    /** The ids of the delivered messages, in the order of delivery. */
    public static final String MESSAGES = "messages";

    private final SortedMap<String, String> fields = new TreeMap<>();
    private final boolean succeeded;
    private final String note;

    /** The note, such as an error text, is printed with a difference but not compared. */
    public Observation(Object code, boolean succeeded, String note) {
        this.succeeded = succeeded;
        this.note = note;
        put(CODE, code);
    }

    /** Adds a field, unless it is null. A long value is replaced by its start, length and hash. */
    public Observation put(String field, Object value) {
        if (value != null) {
            String text = value.toString();
            fields.put(field, field.equals(MESSAGES) ? text : abbreviate(text));
        }
        return this;
    }

    /** Removes the fields that match a regular expression, because they are random or depend on other episodes. */
    public Observation without(String pattern) {
        fields.keySet().removeIf(field -> field.matches(pattern));
        return this;
    }

    public String get(String field) {
        return fields.get(field);
    }

    public boolean succeeded() {
        return succeeded;
    }

    /** Lists the fields that differ. The others follow from the code and the list of messages, so these come alone. */
    public List<Difference> differences(Observation ringmq) {
        for (String decisive : List.of(CODE, MESSAGES)) {
            Difference difference = Difference.of(decisive, get(decisive), ringmq.get(decisive));
            if (difference != null) {
                return List.of(difference);
            }
        }
        if (fields.equals(ringmq.fields)) {
            return Collections.emptyList();
        }
        Map<String, String> all = new TreeMap<>(fields);
        all.putAll(ringmq.fields);
        List<Difference> differences = new ArrayList<>();
        for (String field : all.keySet()) {
            Difference difference = Difference.of(field, get(field), ringmq.get(field));
            if (difference != null) {
                differences.add(difference);
            }
        }
        return differences;
    }

    /** Transaction checks repeat until the transaction ends, so their number depends on the machine's load. */
    public static String checkCount(String value) {
        return value.matches("[1-9]\\d*") ? "<count>" : value;
    }

    public static String abbreviate(String text) {
        if (text.length() <= 160) {
            return text;
        }
        return "%s... (%d characters, hash %x)".formatted(text.substring(0, 100), text.length(), text.hashCode());
    }

    @Override
    public String toString() {
        return fields + (note == null || note.isEmpty() ? "" : " \"" + abbreviate(note) + "\"");
    }
}
