package golden;

import com.alibaba.fastjson2.JSON;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.embedded.EmbeddedChannel;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.apache.rocketmq.auth.authentication.enums.UserStatus;
import org.apache.rocketmq.auth.authentication.enums.UserType;
import org.apache.rocketmq.auth.authentication.model.Subject;
import org.apache.rocketmq.auth.authentication.model.User;
import org.apache.rocketmq.auth.authentication.provider.AuthenticationMetadataProvider;
import org.apache.rocketmq.auth.authorization.AuthorizationEvaluator;
import org.apache.rocketmq.auth.authorization.builder.DefaultAuthorizationContextBuilder;
import org.apache.rocketmq.auth.authorization.context.AuthorizationContext;
import org.apache.rocketmq.auth.authorization.enums.Decision;
import org.apache.rocketmq.auth.authorization.enums.PolicyType;
import org.apache.rocketmq.auth.authorization.exception.AuthorizationException;
import org.apache.rocketmq.auth.authorization.model.Acl;
import org.apache.rocketmq.auth.authorization.model.Environment;
import org.apache.rocketmq.auth.authorization.model.Policy;
import org.apache.rocketmq.auth.authorization.model.PolicyEntry;
import org.apache.rocketmq.auth.authorization.model.Resource;
import org.apache.rocketmq.auth.authorization.provider.AuthorizationMetadataProvider;
import org.apache.rocketmq.auth.config.AuthConfig;
import org.apache.rocketmq.common.action.Action;
import org.apache.rocketmq.common.resource.ResourceType;
import org.apache.rocketmq.common.resource.RocketMQResource;
import org.apache.rocketmq.remoting.CommandCustomHeader;
import org.apache.rocketmq.remoting.common.RemotingHelper;
import org.apache.rocketmq.remoting.netty.AttributeKeys;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.RequestHeaderRegistry;

/** Apache's authorization decisions for every request code, with random users, permissions, topics and groups. */
final class Access {
    private static final String CLUSTER = "DefaultCluster";
    private static final String[] TOPICS = {"orders", "ordinary", "stock", "%RETRY%shop"};
    private static final String[] GROUPS = {"shop", "shipping", "audit"};
    private static final String[] RESOURCES = {
        "Topic:orders", "Topic:ord*", "Topic:o*", "Topic:*", "Topic:stock", "Group:shop", "Group:sh*", "Group:*", "Group:audit",
        "Cluster:" + CLUSTER, "Cluster:*", "Cluster:Default*", "Cluster:Other", "*",
    };
    private static final Action[] ACTIONS = {
        Action.ALL, Action.PUB, Action.SUB, Action.CREATE, Action.UPDATE, Action.DELETE, Action.GET, Action.LIST,
    };
    private static final String[] ADDRESSES = {"10.1.2.3", "192.168.7.7"};
    /** The fields that name a topic or a group in any request. Each generated request has all of them. */
    private static final List<String> TOPIC_FIELDS = List.of("topic", "b", "parentTopic");
    private static final List<String> GROUP_FIELDS = List.of("consumerGroup", "group", "groupName", "destGroup", "compareGroup");

    private static User user;
    private static Acl acl;

    private Access() {
    }

    /** Provides the user to Apache's handlers. */
    public static final class Users implements AuthenticationMetadataProvider {
        @Override public void initialize(AuthConfig config, Supplier<?> metadataService) { }
        @Override public void shutdown() { }
        @Override public CompletableFuture<Void> createUser(User one) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<Void> deleteUser(String name) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<Void> updateUser(User one) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<User> getUser(String name) { return CompletableFuture.completedFuture(user); }
        @Override public CompletableFuture<List<User>> listUser(String filter) { throw new UnsupportedOperationException(); }
    }

    /** Provides the user's ACL. */
    public static final class Acls implements AuthorizationMetadataProvider {
        @Override public void initialize(AuthConfig config, Supplier<?> metadataService) { }
        @Override public void shutdown() { }
        @Override public CompletableFuture<Void> createAcl(Acl one) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<Void> deleteAcl(Subject subject) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<Void> updateAcl(Acl one) { throw new UnsupportedOperationException(); }
        @Override public CompletableFuture<Acl> getAcl(Subject subject) { return CompletableFuture.completedFuture(acl); }
        @Override public CompletableFuture<List<Acl>> listAcl(String subject, String resource) { throw new UnsupportedOperationException(); }
    }

    static List<String> lines() throws Exception {
        AuthConfig config = new AuthConfig();
        config.setConfigName("golden");
        config.setClusterName(CLUSTER);
        config.setAuthorizationEnabled(true);
        config.setAuthenticationMetadataProvider(Users.class.getName());
        config.setAuthorizationMetadataProvider(Acls.class.getName());
        // A broker does the same at startup.
        RequestHeaderRegistry.getInstance().initialize();
        var builder = new DefaultAuthorizationContextBuilder(config);
        var evaluator = new AuthorizationEvaluator(config);
        TreeSet<Integer> codes = new TreeSet<>();
        for (Field field : RequestCode.class.getFields()) {
            if (Modifier.isStatic(field.getModifiers()) && field.getType() == int.class) {
                codes.add(field.getInt(null));
            }
        }
        List<String> lines = new ArrayList<>();
        lines.add("codes " + JSON.toJSONString(codes));
        Random random = new Random(25);
        for (int i = 0; i < 120; i++) {
            Map<String, Object> line = new LinkedHashMap<>();
            String topic = pick(random, TOPICS);
            String group = pick(random, GROUPS);
            String address = pick(random, ADDRESSES);
            line.put("topic", topic);
            line.put("group", group);
            line.put("address", address);
            line.put("policies", rights(random));
            StringBuilder decisions = new StringBuilder();
            for (int code : codes) {
                decisions.append(decide(builder, evaluator, code, topic, group, address));
            }
            lines.add(decisions + " " + JSON.toJSONString(line));
        }
        return lines;
    }

    private static <T> T pick(Random random, T[] from) {
        return from[random.nextInt(from.length)];
    }

    /** Grants the user random permissions, and returns them in the form that `createAcl` uses. */
    private static List<Map<String, Object>> rights(Random random) {
        user = User.of("user", "secret1", UserType.NORMAL);
        user.setUserStatus(UserStatus.ENABLE);
        List<Policy> policies = new ArrayList<>();
        List<Map<String, Object>> told = new ArrayList<>();
        for (PolicyType type : PolicyType.values()) {
            Map<String, PolicyEntry> entries = new LinkedHashMap<>();
            List<Map<String, Object>> shown = new ArrayList<>();
            int count = type == PolicyType.CUSTOM ? 1 + random.nextInt(6) : random.nextInt(3);
            for (int i = 0; i < count; i++) {
                String resource = pick(random, RESOURCES);
                List<Action> actions = new ArrayList<>();
                for (int n = 1 + random.nextInt(3); n > 0; n--) {
                    Action action = pick(random, ACTIONS);
                    if (!actions.contains(action)) {
                        actions.add(action);
                    }
                }
                Decision decision = random.nextInt(4) == 0 ? Decision.DENY : Decision.ALLOW;
                List<String> sources = random.nextInt(4) == 0 ? List.of(random.nextBoolean() ? "10.0.0.0/8" : "192.168.7.7") : null;
                if (entries.containsKey(resource)) {
                    continue;
                }
                Environment environment = sources == null ? null : Environment.of(sources);
                entries.put(resource, PolicyEntry.of(Resource.of(resource), actions, environment, decision));
                Map<String, Object> entry = new LinkedHashMap<>();
                entry.put("resource", resource);
                entry.put("actions", actions.stream().map(Action::getName).toList());
                entry.put("sourceIps", sources);
                entry.put("decision", decision.getName());
                shown.add(entry);
            }
            if (!entries.isEmpty()) {
                policies.add(Policy.of(type, new ArrayList<>(entries.values())));
                told.add(Map.of("policyType", type.getName(), "entries", shown));
            }
        }
        acl = Acl.of(user, policies);
        return told;
    }

    /** a: allowed; d: denied; n: needs no permission; e: evaluation failed, which also denies the request. */
    private static char decide(DefaultAuthorizationContextBuilder builder, AuthorizationEvaluator evaluator, int code, String topic,
        String group, String address) throws Exception {
        RemotingCommand request = RemotingCommand.createRequestCommand(code, null);
        fill(request, RequestHeaderRegistry.getInstance().getRequestHeader(code), topic, group);
        request.addExtField("AccessKey", "user");
        TOPIC_FIELDS.forEach(field -> request.addExtField(field, topic));
        GROUP_FIELDS.forEach(field -> request.addExtField(field, group));
        EmbeddedChannel channel = new EmbeddedChannel(new ChannelInboundHandlerAdapter());
        channel.attr(AttributeKeys.REMOTE_ADDR_KEY).set(address + ":1");
        ChannelHandlerContext context = channel.pipeline().firstContext();
        if (!RemotingHelper.parseChannelRemoteAddr(channel).startsWith(address)) {
            throw new IllegalStateException("the address is not taken");
        }
        List<AuthorizationContext> contexts;
        try {
            contexts = new ArrayList<>(builder.build(context, request));
        } catch (AuthorizationException e) {
            return 'e';
        }
        if (contexts.isEmpty()) {
            return 'n';
        }
        try {
            evaluator.evaluate(contexts);
            return 'a';
        } catch (AuthorizationException e) {
            return 'd';
        }
    }

    /** Fills the required fields of a request. */
    private static void fill(RemotingCommand request, Class<? extends CommandCustomHeader> header, String topic, String group) {
        for (Class<?> type = header; type != null && type != Object.class; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (Modifier.isStatic(field.getModifiers())) {
                    continue;
                }
                RocketMQResource resource = field.getAnnotation(RocketMQResource.class);
                String value = field.getType() == String.class ? "x" : field.getType().getSimpleName().equalsIgnoreCase("boolean") ? "true" : "0";
                if (resource != null) {
                    value = resource.value() == ResourceType.TOPIC ? topic : resource.value() == ResourceType.GROUP ? group : CLUSTER;
                }
                request.addExtField(field.getName(), value);
            }
        }
    }
}
