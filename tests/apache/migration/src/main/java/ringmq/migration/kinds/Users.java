package ringmq.migration.kinds;

import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.protocol.RemotingSerializable;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.body.AclInfo;
import org.apache.rocketmq.remoting.protocol.body.UserInfo;
import ringmq.migration.Broker;
import ringmq.migration.Connection;

/** A user who may send to one topic, and a disabled user with the same rule. */
final class Users extends Kind {
    private static final String PASSWORD = "user-secret";

    private final String other = topic + "-other";
    private final String enabled = ledger.prefix() + "-shop";
    private final String disabled = ledger.prefix() + "-former";

    Users(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(1, "");
        broker.createTopic(other, 1, "");
        for (String user : List.of(enabled, disabled)) {
            broker.call(RequestCode.AUTH_CREATE_USER,
                RemotingSerializable.encode(UserInfo.of(user, PASSWORD, "Normal")), "username", user);
            AclInfo acl = AclInfo.of("User:" + user, List.of("Topic:" + topic), List.of("Pub"), List.of(), "Allow");
            broker.call(RequestCode.AUTH_CREATE_ACL, RemotingSerializable.encode(acl), "subject", "User:" + user);
        }
        broker.call(RequestCode.AUTH_UPDATE_USER,
            RemotingSerializable.encode(UserInfo.of(disabled, PASSWORD, "Normal", "disable")), "username", disabled);
    }

    @Override
    public void inspect() {
        side.check(id("permitted send"), send(enabled, PASSWORD, topic), ResponseCode.SUCCESS);
        side.check(id("send to another topic"), send(enabled, PASSWORD, other), ResponseCode.NO_PERMISSION);
        side.check(id("send with a wrong password"), send(enabled, "wrong", topic), ResponseCode.NO_PERMISSION);
        side.check(id("send of a disabled user"), send(disabled, PASSWORD, topic), ResponseCode.NO_PERMISSION);
    }

    private int send(String user, String password, String to) {
        try (Connection connection = new Connection(broker.connection().port(), user, password)) {
            return connection.attempt(Broker.sendRequest(new Message(to, new byte[1]), 0)).getCode();
        }
    }
}
