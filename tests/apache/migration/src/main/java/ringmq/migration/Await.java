package ringmq.migration;

import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/** Polls for conditions. */
public final class Await {
    /** Only a failing run waits this long. */
    static final int PATIENCE_MS = 1000 * Integer.getInteger("patience", 240);
    private static final long INTERVAL_NS = 250_000_000;

    private Await() {}

    public static void until(String what, BooleanSupplier condition) {
        if (!isReached(condition)) {
            throw new IllegalStateException("timed out waiting for " + what);
        }
    }

    static boolean isReached(BooleanSupplier condition) {
        long end = System.currentTimeMillis() + PATIENCE_MS;
        while (!condition.getAsBoolean()) {
            if (System.currentTimeMillis() > end) {
                return false;
            }
            LockSupport.parkNanos(INTERVAL_NS);
        }
        return true;
    }
}
