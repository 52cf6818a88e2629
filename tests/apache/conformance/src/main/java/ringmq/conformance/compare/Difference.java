package ringmq.conformance.compare;

import java.util.Objects;

/** One field in which two responses differ. */
public record Difference(String field, String apache, String ringmq) {
    private static final String ABSENT = "<absent>";

    /** Returns null if the values are equal. A null value means that the response lacks the field. */
    static Difference of(String field, String apache, String ringmq) {
        if (Objects.equals(apache, ringmq)) {
            return null;
        }
        return new Difference(field, apache == null ? ABSENT : apache, ringmq == null ? ABSENT : ringmq);
    }

    /** Whether the clusters' states may differ from here on. */
    public boolean isDecisive() {
        return field.equals(Observation.CODE) || field.equals(Observation.MESSAGES);
    }

    /** The field without the index of its message or entry, such as {@code message.property.KEYS}. */
    public String generalField() {
        return field.replaceAll("\\[[^]]*]", "");
    }

    @Override
    public String toString() {
        return field + ": Apache " + apache + ", RingMQ " + ringmq;
    }
}
