package ringmq.conformance.remoting;

import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import ringmq.conformance.Episode;

/** Random messages, and the filters that select among them. */
public final class Messages {
    /** A filter expression and its type. */
    public record Filter(String type, String expression) {
        public static final Filter ALL = new Filter("TAG", "*");
    }

    /** {@code Aa} and {@code BB} have the same hash code. */
    public static final List<String> TAGS = List.of("red", "green", "blue", "Aa", "BB", "红");
    public static final List<String> KEYS = List.of("k1", "k2", "k3", "键");
    public static final List<Filter> FILTERS = List.of(
        new Filter("TAG", "red"),
        new Filter("TAG", "red || green"),
        new Filter("TAG", " blue||红 ||"),
        new Filter("TAG", "Aa"),
        new Filter("TAG", "absent"),
        new Filter("SQL92", "n > 4"),
        new Filter("SQL92", "n BETWEEN 2 AND 6 AND TAGS IS NOT NULL"),
        new Filter("SQL92", "TAGS IN ('red', 'BB') OR n = 0"),
        new Filter("SQL92", "NOT (n <= 7) OR region = 'eu'"),
        new Filter("SQL92", "region IS NULL"),
        new Filter("SQL92", "region <> 'eu'"),
        new Filter("SQL92", "region STARTSWITH 'e' AND n >= 1.5"));

    private Messages() {}

    /** The client's message id, which is the same on both clusters. */
    public static String id(Message message) {
        return message.getProperty("UNIQ_KEY");
    }

    /** A message with only an id and a body. */
    public static Message plain(Episode episode) {
        Message message = new Message();
        message.setBody(episode.dice.bytes(episode.dice.between(1, 200)));
        return with(with(message, "UNIQ_KEY", episode.name("M")), "WAIT", true);
    }

    public static Message random(Episode episode) {
        var dice = episode.dice;
        Message message = plain(episode);
        message.setFlag(dice.oneOf(0, 0, 7, -1, Integer.MAX_VALUE));
        if (!dice.oneIn(5)) {
            message.setTags(dice.pick(TAGS));
        }
        if (dice.oneIn(2)) {
            message.setKeys(dice.shuffled(KEYS).subList(0, dice.between(1, 2)));
        }
        if (!dice.oneIn(5)) {
            with(message, "n", dice.below(10));
        }
        if (dice.oneIn(2)) {
            with(message, "region", dice.oneOf("eu", "east", "us", "a b=c", "华东"));
        }
        return message;
    }

    /** Sets a property, even one that is reserved for the system. */
    public static Message with(Message message, String name, Object value) {
        MessageAccessor.putProperty(message, name, value.toString());
        return message;
    }
}
