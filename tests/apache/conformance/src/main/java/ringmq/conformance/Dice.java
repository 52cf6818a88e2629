package ringmq.conformance;

import java.util.ArrayList;
import java.util.List;
import java.util.SplittableRandom;

/** The seeded choices of one episode. */
public final class Dice {
    private final SplittableRandom random;

    public Dice(long seed, int episode) {
        random = new SplittableRandom(new SplittableRandom(seed).nextLong() + episode);
    }

    public int below(int bound) {
        return random.nextInt(bound);
    }

    /** Includes both ends. */
    public int between(int least, int most) {
        return random.nextInt(least, most + 1);
    }

    public boolean oneIn(int times) {
        return below(times) == 0;
    }

    @SafeVarargs
    public final <T> T oneOf(T... choices) {
        return choices[below(choices.length)];
    }

    public <T> T pick(List<T> choices) {
        return choices.get(below(choices.size()));
    }

    /** Removes and returns a random element. */
    public <T> T take(List<T> choices) {
        return choices.remove(below(choices.size()));
    }

    public <T> List<T> shuffled(List<T> choices) {
        List<T> rest = new ArrayList<>(choices);
        List<T> shuffled = new ArrayList<>();
        while (!rest.isEmpty()) {
            shuffled.add(take(rest));
        }
        return shuffled;
    }

    public byte[] bytes(int length) {
        byte[] bytes = new byte[length];
        random.nextBytes(bytes);
        return bytes;
    }
}
