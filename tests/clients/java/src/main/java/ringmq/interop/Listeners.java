package ringmq.interop;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.common.message.MessageExt;

/** The work of a listener that reports its messages. It blocks while another thread holds {@link #RUNNING}. */
final class Listeners {
    static final Semaphore RUNNING = new Semaphore(1, true);

    private Listeners() {
    }

    static void consume(String group, List<MessageExt> messages) {
        for (MessageExt message : messages) {
            String subject = group + " " + new String(message.getBody(), StandardCharsets.UTF_8);
            System.out.println("BEGAN " + subject);
            RUNNING.acquireUninterruptibly();
            RUNNING.release();
            System.out.println("CONSUMED " + subject);
        }
    }
}
