package ringmq.conformance;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/** A value that each cluster has its own version of, such as a response or a receipt handle. */
public record Pair<T>(T apache, T ringmq) {
    public T of(Side side) {
        return side.isApache() ? apache : ringmq;
    }

    public <U> Pair<U> map(Function<T, U> function) {
        return new Pair<>(function.apply(apache), function.apply(ringmq));
    }

    /** Pairs the elements of two lists, such as the messages of two responses. */
    public <U> List<Pair<U>> zip(Function<T, List<U>> elements) {
        Pair<List<U>> lists = map(elements);
        List<Pair<U>> pairs = new ArrayList<>();
        for (int i = 0; i < Math.min(lists.apache.size(), lists.ringmq.size()); i++) {
            pairs.add(new Pair<>(lists.apache.get(i), lists.ringmq.get(i)));
        }
        return pairs;
    }
}
