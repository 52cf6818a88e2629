package ringmq.conformance.scenarios;

import java.util.List;

/** Recognizes the deliveries from one ordered queue that follow a redelivery of only a part of a batch. */
final class OrderedBatches {
    private long highestDelivered = -1;
    private long highestLeftOut = -1;

    /** Records a delivery, and marks the name of its operation if it is such a redelivery or repeats its rest. */
    String name(String operation, List<Long> offsets) {
        if (offsets.isEmpty()) {
            return operation;
        }
        long last = offsets.get(offsets.size() - 1);
        if (last < highestDelivered) {
            highestLeftOut = highestDelivered;
        }
        highestDelivered = Math.max(highestDelivered, last);
        return offsets.get(0) <= highestLeftOut ? Scenario.qualified(operation, "split batch") : operation;
    }
}
