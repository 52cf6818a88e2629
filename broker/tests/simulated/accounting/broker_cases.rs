//! The cases of the broker's requests, in the notation of [`super::flood`].

use super::Case;
use super::flood::Step;
use super::meter::{Bounds, MIB};
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode as Response;

/// The write buffers of the share `store`.
const WRITES: isize = 4 * MIB;
/// The listings that run at the same time, and their responses.
const LISTINGS: isize = 4 * MIB;

/// Valid values for the fields of most requests.
const COMMON: &str = "topic=T consumerGroup=g group=g producerGroup=p clientId=c queueId=0 timestamp=0 maxMsgNums=32";
const SEND: &str =
    "producerGroup=p topic=T defaultTopic=TBW102 defaultTopicQueueNums=4 queueId=0 sysFlag=0 bornTimestamp=1 flag=0";
const SEND_V2: &str = "a=p b=T c=TBW102 d=4 e=1 f=0 g=1 h=0";
const PULL: &str = "consumerGroup=g topic=T queueId=0 queueOffset=0 maxMsgNums=32 commitOffset=0 subVersion=0 sysFlag=4 \
                    expressionType=TAG subscription=* suspendTimeoutMillis=2000";
const POP: &str = "consumerGroup=g topic=T queueId=0 maxMsgNums=1 maxMsgNum=1 invisibleTime=600000 pollTime=1000 bornTime=1 initMode=0";
const TOPIC: &str =
    "defaultTopic=TBW102 readQueueNums=8 writeQueueNums=8 perm=6 topicFilterType=SINGLE_TAG order=false";
const RECEIPT: &str = "topic=T queueId=0 offset=[[at]] invisibleTime=600000 extraInfo=[[at]]~[[popTime]]~600000~[[reviveQid]]~0~broker-a~0~[[at]]";

const fn step(code: Code, fields: &'static str, body: &'static str) -> Step {
    let usual = match code {
        Code::SEND_MESSAGE | Code::SEND_REPLY_MESSAGE => SEND,
        Code::SEND_MESSAGE_V2 | Code::SEND_REPLY_MESSAGE_V2 | Code::SEND_BATCH_MESSAGE => SEND_V2,
        Code::PULL_MESSAGE | Code::LITE_PULL_MESSAGE => PULL,
        Code::POP_MESSAGE | Code::POP_LITE_MESSAGE | Code::NOTIFICATION => POP,
        Code::UPDATE_AND_CREATE_TOPIC | Code::UPDATE_AND_CREATE_STATIC_TOPIC => TOPIC,
        Code::ACK_MESSAGE | Code::CHANGE_MESSAGE_INVISIBLETIME => RECEIPT,
        _ => COMMON,
    };
    Step {
        code,
        fields: [fields, usual],
        body,
        count: 1000,
        served: (Response::SUCCESS, ""),
    }
}

const fn times(count: usize, code: Code, fields: &'static str, body: &'static str) -> Step {
    Step {
        count,
        ..step(code, fields, body)
    }
}

const fn case(code: Code, fields: &'static str, body: &'static str) -> Case {
    Case {
        before: &[],
        step: step(code, fields, body),
        undo: &[],
        lasts_s: 130,
        bounds: Bounds::USUAL,
    }
}

const fn plain(code: Code) -> Case {
    case(code, "", "")
}

/// A request with a large response, of which fewer are enough.
const fn listing(code: Code, fields: &'static str) -> Case {
    case(code, fields, "").times(40).uses(LISTINGS)
}

impl Case {
    const fn times(mut self, count: usize) -> Case {
        self.step.count = count;
        self
    }

    const fn gets(mut self, code: Response, remark: &'static str) -> Case {
        self.step.served = (code, remark);
        self
    }

    const fn after(self, before: &'static [Step]) -> Case {
        Case { before, ..self }
    }

    const fn undone_by(self, undo: &'static [Step]) -> Case {
        Case { undo, ..self }
    }

    const fn lasts(self, lasts_s: u64) -> Case {
        Case { lasts_s, ..self }
    }

    const fn uses(mut self, fixed: isize) -> Case {
        self.bounds.fixed = fixed;
        self
    }

    /// For a request that reserves memory before it is needed.
    const fn prepays(mut self, ratio: isize) -> Case {
        self.bounds.ratio = ratio;
        self
    }
}

/// The consumer and producer that the broker's own requests go to.
pub(super) const MEMBER: Step = times(
    1,
    Code::HEART_BEAT,
    "",
    r#"{"clientID":"c","producerDataSet":[{"groupName":"p"},<500,{"groupName":"p^"}>],"consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"topic":"T","subString":"*"},{"topic":"Wide","subString":"*"}]}]}"#,
);

/// The steps that create no large table.
pub(super) const SMALL_FIXTURE: &[Step] = FIXTURE.split_at(6).0;
#[rustfmt::skip]
pub(super) const FIXTURE: &[Step] = &[
    times(1, Code::UPDATE_AND_CREATE_TOPIC, "topic=T", ""),
    times(1, Code::UPDATE_AND_CREATE_TOPIC, "topic=P attributes=+message.type=LITE", ""),
    times(1, Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, "", r#"{"groupConfigList":[{"groupName":"g"},{"groupName":"lite","attributes":{"+lite.bind.topic":"P"}}]}"#),
    times(1, Code::AUTH_CREATE_USER, "username=u", r#"{"password":"long-password"}"#),
    times(1, Code::SEND_MESSAGE, "properties=UNIQ_KEY\u{1}first\u{2}", "first"),
    times(40, Code::SEND_BATCH_MESSAGE, "e=0", "100"),
    times(1, Code::UPDATE_AND_CREATE_TOPIC, "topic=Wide readQueueNums=1024 writeQueueNums=1024", ""),
    times(1, Code::UPDATE_AND_CREATE_TOPIC_LIST, "", r#"{"topicConfigList":[<500,{"topicName":"t^","readQueueNums":1,"writeQueueNums":1,"perm":6}>]}"#),
    times(1, Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, "", r#"{"groupConfigList":[<500,{"groupName":"g^"}>]}"#),
    times(1, Code::INIT_CONSUMER_OFFSETS, "", r#"[{"topic":"Wide","queues":1024,"groups":["g"]},{"topic":"t0","queues":1,"groups":[<500,"g^">]}]"#),
    times(200, Code::SET_MESSAGE_REQUEST_MODE, "", r##"{"topic":"T","consumerGroup":"g#","mode":"POP"}"##),
    times(100, Code::AUTH_CREATE_USER, "username=u#", r#"{"password":"long-password","policies":[{"entries":[<10,{"resource":"Topic:t^","actions":["Pub"],"decision":"Allow"}>]}]}"#),
    times(200, Code::UPDATE_QUOTA, "", r##"{"kind":"topic","name":"t#","direction":"send","messagesPerSecond":1000}"##),
    times(128, Code::SEND_MESSAGE, "queueId=2 properties=KEYS\u{1}k\u{2}n\u{1}#\u{2}", "<1000_12345678>"),
    times(1, Code::SEND_MESSAGE, "queueId=3 properties=INNER_MULTI_DISPATCH\u{1}<500,%LMQ%u^>\u{2}", "x"),
    times(200, Code::SEND_MESSAGE, "topic=P properties=__LITE_TOPIC\u{1}l#\u{2}", "x"),
    times(1, Code::SEND_MESSAGE, "queueId=3 sysFlag=4 properties=TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}UNIQ_KEY\u{1}unended\u{2}", "x"),
];

const SUBSCRIBED: Step = times(
    1,
    Code::LITE_SUBSCRIPTION_CTL,
    "",
    r#"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c","group":"lite","topic":"P","liteTopicSet":[<200,"l^">]}]}"#,
);
const PASSED: Step = times(1, Code::UPDATE_CONSUMER_OFFSET, "queueId=2 commitOffset=1", "");
const FIRST: Step = times(1, Code::PULL_MESSAGE, "queueId=2 maxMsgNums=1", "");
const POPPED: Step = step(Code::POP_MESSAGE, "consumerGroup=g1", "");
const HALVES: Step = step(
    Code::SEND_MESSAGE,
    "queueId=3 sysFlag=4 properties=TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}",
    "x",
);
const END: &str = "tranStateTableOffset=[[queueOffset]] commitLogOffset=[[physical]] commitOrRollback=8 msgId=m";

/// Requests that leave little behind. They run on one broker, after [`FIXTURE`].
#[rustfmt::skip]
pub(super) const TRANSIENT: &[Case] = &[
    case(Code::SEND_MESSAGE, "queueId=3", "<100_12345678>").uses(WRITES),
    case(Code::SEND_MESSAGE, "queueId=3", "<50000_12345678>").times(24).uses(WRITES),
    case(Code::SEND_MESSAGE, "queueId=3 properties=INNER_MULTI_DISPATCH\u{1}<500,%LMQ%u^>\u{2}", "x").times(60).uses(WRITES),
    case(Code::SEND_MESSAGE, "topic=P properties=__LITE_TOPIC\u{1}l0\u{2}", "x").times(2000),
    case(Code::SEND_MESSAGE_V2, "", "x"),
    case(Code::SEND_BATCH_MESSAGE, "", "1000").times(20).uses(WRITES),
    case(Code::SEND_REPLY_MESSAGE, "queueId=3 properties=REPLY_TO_CLIENT\u{1}c\u{2}", "x"),
    case(Code::SEND_REPLY_MESSAGE_V2, "i=REPLY_TO_CLIENT\u{1}c\u{2}", "x"),
    case(Code::PULL_MESSAGE, "queueId=2", "").times(200),
    case(Code::PULL_MESSAGE, "queueId=2 expressionType=SQL92 subscription=n~IN~('0','32','64','96')", "").times(100),
    case(Code::PULL_MESSAGE, "queueId=7 sysFlag=6", "").times(4000).gets(Response::PULL_NOT_FOUND, ""),
    case(Code::PULL_MESSAGE, "queueId=7 sysFlag=6 expressionType=SQL92 subscription=n~IN~(<500,'^'>)", "").times(600).gets(Response::PULL_NOT_FOUND, ""),
    case(Code::PULL_MESSAGE, "topic=%LMQ%u0", "").times(200),
    plain(Code::LITE_PULL_MESSAGE),
    case(Code::QUERY_MESSAGE, "key=k maxNum=64 beginTimestamp=0 endTimestamp=9000000000000", "").times(60),
    plain(Code::QUERY_CONSUMER_OFFSET),
    case(Code::VIEW_MESSAGE_BY_ID, "offset=[[physical]]", "").after(&[FIRST]),
    listing(Code::GET_MESSAGE_STORY, "msgId=[[id]] scanBytes=67108864").after(&[PASSED, FIRST]),
    case(Code::QUERY_CONSUME_QUEUE, "count=1024", "").times(40).uses(LISTINGS),
    plain(Code::SEARCH_OFFSET_BY_TIMESTAMP),
    plain(Code::GET_MAX_OFFSET),
    plain(Code::GET_MIN_OFFSET),
    plain(Code::GET_EARLIEST_MSG_STORETIME),
    case(Code::CONSUMER_SEND_MSG_BACK, "offset=[[physical]] delayLevel=-1", "").after(&[FIRST]).times(400).uses(WRITES),
    case(Code::END_TRANSACTION, END, "").after(&[HALVES]),
    case(Code::END_TRANSACTION, END, "").times(60).uses(WRITES)
        .after(&[times(60, Code::SEND_MESSAGE, "queueId=3 sysFlag=4 properties=TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}INNER_MULTI_DISPATCH\u{1}<500,%LMQ%u^>\u{2}", "x")]),
    case(Code::RECALL_MESSAGE, "recallHandle=[[recallHandle]]", "").times(300)
        .after(&[times(300, Code::SEND_MESSAGE, "queueId=3 properties=UNIQ_KEY\u{1}timer#\u{2}TIMER_DELAY_SEC\u{1}9000\u{2}", "x")]),
    case(Code::UNREGISTER_CLIENT, "clientID=other", ""),
    plain(Code::GET_CONSUMER_LIST_BY_GROUP),
    case(Code::CHECK_CLIENT_CONFIG, "", r#"{"group":"g","subscriptionData":{"topic":"T","expressionType":"SQL92","subString":"n IN (<100,'^'>)"}}"#).times(200),
    case(Code::UNLOCK_BATCH_MQ, "", r#"{"consumerGroup":"g","clientId":"c","mqSet":[<1024,{"topic":"Wide","brokerName":"broker-a","queueId":^}>]}"#).times(20),
    case(Code::QUERY_ASSIGNMENT, "", r#"{"topic":"Wide","consumerGroup":"g","clientId":"c","strategyName":"AVG","messageModel":"CLUSTERING"}"#).times(40),

    case(Code::PEEK_MESSAGE, "consumerGroup=g# queueId=2", "").times(100),
    case(Code::POP_MESSAGE, "consumerGroup=g# queueId=7 pollTime=2000", "").times(500).gets(Response::POLLING_TIMEOUT, ""),
    case(Code::POP_MESSAGE, "consumerGroup=g# queueId=2 maxMsgNums=32 invisibleTime=1000", "").times(100),
    case(Code::NOTIFICATION, "consumerGroup=g# queueId=7 pollTime=2000", "").times(500),
    case(Code::ACK_MESSAGE, "consumerGroup=g1", "").after(&[POPPED]),
    case(Code::CHANGE_MESSAGE_INVISIBLETIME, "consumerGroup=g1", "").after(&[POPPED]),
    case(Code::BATCH_ACK_MESSAGE, "", r#"{"acks":[<50,{"c":"g1","t":"T","r":"0","so":[[at]],"q":0,"pt":[[popTime]],"b":"AQ=="}>]}"#).after(&[POPPED]).times(200),
    case(Code::ACK_RECEIPTS, "consumerGroup=g1", "<50_\t[[at]] [[popTime]] 600000 [[reviveQid]] 0 broker-a 0 [[at]] 0\n>").after(&[POPPED]).times(200),
    plain(Code::POLLING_INFO),
    plain(Code::POP_ROLLBACK),
    case(Code::POP_LITE_MESSAGE, "topic=P consumerGroup=lite clientId=c", "").after(&[SUBSCRIBED]).times(150),
    listing(Code::GET_BROKER_LITE_INFO, ""),
    case(Code::GET_PARENT_TOPIC_INFO, "topic=P", "").times(100),
    case(Code::GET_LITE_TOPIC_INFO, "parentTopic=P liteTopic=l1", ""),
    case(Code::GET_LITE_CLIENT_INFO, "parentTopic=P group=lite", "").after(&[SUBSCRIBED]).times(200),
    listing(Code::GET_LITE_GROUP_INFO, "group=lite topK=1000"),
    case(Code::TRIGGER_LITE_DISPATCH, "group=lite", "").times(200),

    listing(Code::GET_ALL_TOPIC_CONFIG, ""),
    listing(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, ""),
    listing(Code::GET_ALL_CONSUMER_OFFSET, ""),
    listing(Code::GET_TOPIC_STATS_INFO, "topic=Wide"),
    listing(Code::GET_CONSUME_STATS, "topic=Wide"),
    listing(Code::GET_BROKER_CONSUME_STATS, "isOrder=false").times(16).uses(3 * LISTINGS),
    listing(Code::QUERY_CONSUME_TIME_SPAN, "topic=Wide").times(16),
    listing(Code::QUERY_TOPIC_CONSUME_BY_WHO, "topic=t0"),
    listing(Code::QUERY_TOPICS_BY_CONSUMER, ""),
    listing(Code::GET_ALL_PRODUCER_INFO, ""),
    listing(Code::GET_ALL_MESSAGE_REQUEST_MODE, ""),
    listing(Code::AUTH_LIST_USER, ""),
    listing(Code::AUTH_LIST_ACL, ""),
    listing(Code::LIST_QUOTAS, ""),
    listing(Code::GET_DRAIN_REPORT, "").times(16),
    listing(Code::GET_GROUP_BACKLOG, ""),
    listing(Code::GET_LMQ_LAG, ""),
    listing(Code::PREVIEW_OFFSET_RESET, "topic=Wide queueId=-1 isForce=true"),
    case(Code::REDELIVER_DEAD_LETTERS, "topic=%DLQ%g consumerGroup=TOOLS_CONSUMER", r#"{"rewind":[ [0,#] ]}"#).after(&[FIRST, times(100, Code::CONSUMER_SEND_MSG_BACK, "offset=[[physical]] delayLevel=-1", "")]).times(100).uses(WRITES),
    case(Code::UNBLOCK_QUEUE, "group=g# queueId=2 offset=0", "").after(&[times(100, Code::POP_MESSAGE, "consumerGroup=g# queueId=2", "")]).times(100).uses(WRITES),
    case(Code::INVOKE_BROKER_TO_RESET_OFFSET, "topic=Wide queueId=-1 isForce=true", "").times(40).uses(LISTINGS),
    case(Code::CLONE_GROUP_OFFSET, "topic=Wide srcGroup=g destGroup=g2 offline=true", "").times(40),
    case(Code::QUERY_CORRECTION_OFFSET, "topic=Wide compareGroup=g", "").times(40),
    plain(Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER).times(100),
    plain(Code::GET_CONSUMER_CONNECTION_LIST),
    plain(Code::GET_PRODUCER_CONNECTION_LIST),
    plain(Code::QUERY_SUBSCRIPTION_BY_CONSUMER),
    plain(Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS),
    plain(Code::GET_CONSUMER_RUNNING_INFO),
    case(Code::CONSUME_MESSAGE_DIRECTLY, "msgId=[[id]]", "").after(&[FIRST]).times(400),
    plain(Code::GET_TOPIC_CONFIG),
    plain(Code::FIND_SUBSCRIPTION_GROUP),
    case(Code::AUTH_GET_USER, "username=u1", ""),
    case(Code::AUTH_GET_ACL, "subject=User:u1", "").times(200),
    case(Code::AUTH_UPDATE_USER, "username=u", r##"{"password":"long-password#"}"##).times(200),
    case(Code::AUTH_DELETE_ACL, "subject=User:u#", "").times(100),
    case(Code::AUTH_DELETE_USER, "username=u#", "").times(100),

    case(Code::UPDATE_BROKER_CONFIG, "", "transactionCheckMax=1").times(20),
    plain(Code::GET_BROKER_CONFIG).times(40),
    plain(Code::GET_BROKER_RUNTIME_INFO).times(200),
    case(Code::VIEW_BROKER_STATS_DATA, "statsName=TOPIC_PUT_NUMS statsKey=T", "").times(200),
    case(Code::GET_RATE_HISTORY, "statsName=TOPIC_PUT_NUMS statsKey=T", "").times(200),
    plain(Code::GET_ALL_DELAY_OFFSET),
    plain(Code::GET_TIMER_CHECK_POINT),
    listing(Code::GET_TIMER_METRICS, ""),
    plain(Code::SWITCH_TIMER_ENGINE),
    plain(Code::CLEAN_EXPIRED_CONSUMEQUEUE).times(100),
    plain(Code::DELETE_EXPIRED_COMMITLOG).times(100),
    plain(Code::CLEAN_UNUSED_TOPIC).times(40),
    plain(Code::NOTIFY_MIN_BROKER_ID_CHANGE),
    plain(Code::GET_BROKER_HA_STATUS),
    plain(Code::GET_BROKER_EPOCH_CACHE),
    plain(Code::GET_COLD_DATA_FLOW_CTR_INFO),
    case(Code::REMOVE_COLD_DATA_FLOW_CTR_CONFIG, "", "g#"),
    case(Code::SET_COMMITLOG_READ_MODE, "READ_AHEAD_MODE=0", ""),
    case(Code::SET_DRAIN, "drained=false", ""),
    case(Code::RESUME_CHECK_HALF_MESSAGE, "msgId=[[id]]", "").after(&[times(1, Code::PULL_MESSAGE, "topic=TRANS_CHECK_MAX_TIME_TOPIC", "")]),
    // These need a controller, a lost log or a bucket, and then change one state of the whole broker.
    plain(Code::HAND_OVER_MASTER).gets(Response::SYSTEM_ERROR, "fixed role"),
    plain(Code::SKIP_TAIL_RECOVERY).gets(Response::SYSTEM_ERROR, "not waiting"),
    plain(Code::TAKE_OVER_BUCKET).gets(Response::SYSTEM_ERROR, "does not use tiered storage"),

    case(Code::PURGE_TOPIC, "topic=Wide", "").times(40).uses(LISTINGS),
    case(Code::DELETE_TOPIC_IN_BROKER, "topic=t#", "").times(250),
    case(Code::DELETE_TOPIC_IN_BROKER_LIST, "", r##"{"topicList":[<10,"t#^">]}"##).times(50),
    case(Code::DELETE_SUBSCRIPTIONGROUP, "groupName=g# cleanOffset=true", "").times(250),
    case(Code::DELETE_SUBSCRIPTION_GROUP_LIST, "", r##"{"groupNameList":[<10,"g#^">],"cleanOffset":true}"##).times(50),
];

const DELETE_TOPICS: Step = times(
    1,
    Code::DELETE_TOPIC_IN_BROKER_LIST,
    "",
    r#"{"topicList":[<2000,"t^">]}"#,
);
const DELETE_GROUPS: Step = times(
    1,
    Code::DELETE_SUBSCRIPTION_GROUP_LIST,
    "",
    r#"{"groupNameList":[<1000,"g^">],"cleanOffset":true}"#,
);
const DELETE_T: Step = times(1, Code::DELETE_TOPIC_IN_BROKER, "", "");
const DELETE_G: Step = times(1, Code::DELETE_SUBSCRIPTIONGROUP, "groupName=g cleanOffset=true", "");
const DELETE_U: Step = times(1, Code::AUTH_DELETE_USER, "username=u", "");
const GROUPS: Step = times(
    1,
    Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    "",
    r#"{"groupConfigList":[<300,{"groupName":"g^"}>]}"#,
);
const RULES: &str =
    r##"{"policies":[{"entries":[<50,{"resource":"Topic:t#-^","actions":["Pub"],"decision":"Allow"}>]}]}"##;

/// Requests that add entries to a table. Each runs on a new broker.
#[rustfmt::skip]
pub(super) const GROWING: &[Case] = &[
    case(Code::UPDATE_AND_CREATE_TOPIC, "topic=t# readQueueNums=1 writeQueueNums=1", "").times(2000).undone_by(&[DELETE_TOPICS]),
    case(Code::UPDATE_AND_CREATE_TOPIC_LIST, "", r##"{"topicConfigList":[<100,{"topicName":"t#-^-<10_0123456789>","readQueueNums":1,"writeQueueNums":1,"perm":6}>]}"##).times(20)
        .undone_by(&[times(20, Code::DELETE_TOPIC_IN_BROKER_LIST, "", r##"{"topicList":[<100,"t#-^-<10_0123456789>">]}"##)]),
    case(Code::UPDATE_AND_CREATE_STATIC_TOPIC, "topic=t#", r##"{"topic":"t#","bname":"broker-a","epoch":1,"scope":"__global__","totalQueues":8,"hostedQueues":{<8,"^":[{"bname":"broker-a","gen":0,"queueId":^,"logicOffset":0,"startOffset":0,"endOffset":-1}]>}}"##).times(300).undone_by(&[DELETE_TOPICS]),
    case(Code::UPDATE_AND_CREATE_TOPIC, "topic=%RETRY%g# readQueueNums=1 writeQueueNums=1", "").times(2000)
        .undone_by(&[times(1, Code::DELETE_TOPIC_IN_BROKER_LIST, "", r#"{"topicList":[<2000,"%RETRY%g^">]}"#)]),
    case(Code::POP_MESSAGE, "topic=%LMQ%u# pollTime=0", "").times(3000).gets(Response::POLLING_TIMEOUT, "").undone_by(&[DELETE_G]),
    case(Code::SEND_MESSAGE, "topic=t#", "x").uses(WRITES).undone_by(&[DELETE_TOPICS]),
    case(Code::SEND_MESSAGE, "properties=INNER_MULTI_DISPATCH\u{1}<50,%LMQ%u#-^>\u{2}", "x").times(60).uses(WRITES)
        .undone_by(&[times(60, Code::DELETE_TOPIC_IN_BROKER_LIST, "", r##"{"topicList":[<50,"%LMQ%u#-^">]}"##)]),
    case(Code::SEND_MESSAGE, "sysFlag=4 properties=TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}", "x").times(4000).uses(WRITES)
        .undone_by(&[times(4000, Code::END_TRANSACTION, END, "")]),
    case(Code::PULL_MESSAGE, "topic=%LMQ%u#", "").times(5000).gets(Response::PULL_NOT_FOUND, ""),
    case(Code::PULL_MESSAGE, "consumerGroup=%LMQ%g# maxMsgNums=1", "").times(3000).lasts(700),
    case(Code::PULL_MESSAGE, "consumerGroup=%LMQ%g# maxMsgNums=1 sysFlag=5", "").times(3000).undone_by(&[DELETE_T]),
    case(Code::POP_MESSAGE, "consumerGroup=g#", "").after(&[GROUPS]).times(300).undone_by(&[DELETE_GROUPS]),
    case(Code::POP_MESSAGE, "maxMsgNums=32", "").times(100).undone_by(&[DELETE_G]),
    case(Code::UPDATE_CONSUMER_OFFSET, "consumerGroup=%LMQ%g# commitOffset=1", "").times(4000).undone_by(&[DELETE_T]),
    // An offset includes the statistics of its first read.
    case(Code::INIT_CONSUMER_OFFSETS, "", r##"[{"topic":"t#","queues":256,"groups":["g"]}]"##).times(60).prepays(12).undone_by(&[DELETE_G]),
    case(Code::CLONE_GROUP_OFFSET, "srcGroup=g destGroup=g# offline=true", "").prepays(3).undone_by(&[DELETE_T])
        .after(&[times(8, Code::UPDATE_CONSUMER_OFFSET, "queueId=# commitOffset=0", "")]),
    case(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, "", r##"{"groupName":"g#"}"##).undone_by(&[DELETE_GROUPS]),
    case(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, "", r##"{"groupConfigList":[{"groupName":"g#","subscriptionDataSet":[<50,{"topic":"t^","expression":"*"}>]}]}"##).times(300).undone_by(&[DELETE_GROUPS]),
    case(Code::CHANGE_LANE, "", r##"{"step":"create","lane":"g#","base":"g","topics":["T"],"expression":"n IN (<50,'^'>)"}"##).times(300).prepays(3).undone_by(&[DELETE_GROUPS]),
    case(Code::GET_SUBSCRIPTIONGROUP_CONFIG, "group=g#", "").undone_by(&[DELETE_GROUPS]),
    case(Code::UPDATE_AND_GET_GROUP_FORBIDDEN, "topic=t#-<10_0123456789> readable=false", "").times(3000).undone_by(&[DELETE_G]),
    case(Code::SUSPEND_CONSUMPTION, "group=g excluded=true clientId=c#", "").times(500).undone_by(&[DELETE_G]),
    case(Code::SET_MESSAGE_REQUEST_MODE, "", r##"{"topic":"T","consumerGroup":"%LMQ%g#","mode":"POP"}"##).times(2000).undone_by(&[DELETE_T]),
    case(Code::UPDATE_COLD_DATA_FLOW_CTR_CONFIG, "", "g#-<20_0123456789>=1").times(2000)
        .undone_by(&[times(2000, Code::REMOVE_COLD_DATA_FLOW_CTR_CONFIG, "", "g#-<20_0123456789>")]),
    case(Code::UPDATE_QUOTA, "", r##"{"kind":"topic","name":"t#","direction":"send","messagesPerSecond":1}"##).times(2000)
        .undone_by(&[times(2000, Code::UPDATE_QUOTA, "", r##"{"kind":"topic","name":"t#","direction":"send"}"##)]),
    case(Code::AUTH_CREATE_USER, "username=u#", r#"{"password":"long-password"}"#).times(500).undone_by(&[times(500, Code::AUTH_DELETE_USER, "username=u#", "")]),
    case(Code::AUTH_CREATE_ACL, "subject=User:u#", RULES).times(100).after(&[times(100, Code::AUTH_CREATE_USER, "username=u#", r#"{"password":"long-password"}"#)])
        .undone_by(&[times(100, Code::AUTH_DELETE_USER, "username=u#", "")]),
    case(Code::AUTH_UPDATE_ACL, "subject=User:u", RULES).times(12).uses(WRITES).undone_by(&[DELETE_U]),
    case(Code::HEART_BEAT, "", r##"{"clientID":"c","producerDataSet":[<50,{"groupName":"p#-^"}>]}"##).times(100),
    case(Code::HEART_BEAT, "", r##"{"clientID":"c","consumerDataSet":[{"groupName":"g#","subscriptionDataSet":[<20,{"topic":"t#-^","subString":"a || b","tagsSet":["a","b"],"codeSet":[97,98]}>]}]}"##).times(150)
        .undone_by(&[times(150, Code::DELETE_SUBSCRIPTIONGROUP, "groupName=g#", ""), times(150, Code::DELETE_TOPIC_IN_BROKER, "topic=%RETRY%g#", "")]),
    case(Code::HEART_BEAT, "", r##"{"clientID":"c","consumerDataSet":[{"groupName":"g#","subscriptionDataSet":[{"topic":"T","expressionType":"SQL92","subString":"n IN (<500,'^'>)"}]}]}"##).times(100)
        .undone_by(&[times(100, Code::DELETE_SUBSCRIPTIONGROUP, "groupName=g#", ""), times(100, Code::DELETE_TOPIC_IN_BROKER, "topic=%RETRY%g#", "")]),
    case(Code::HEART_BEAT, "proxyHeartbeat=#", r##"{"clientID":"proxy","proxiedClients":[<30,{"connection":{"clientId":"c#-^"},"producerGroups":["p"],"consumer":{"groupName":"g","subscriptionDataSet":[{"topic":"T","subString":"*"}]}}>]}"##).times(100),
    case(Code::LOCK_BATCH_MQ, "", r##"{"consumerGroup":"g#","clientId":"c","mqSet":[<8,{"topic":"T","brokerName":"broker-a","queueId":^}>]}"##),
    case(Code::LOCK_BATCH_MQ, "", r##"{"consumerGroup":"g","clientId":"c","mqSet":[<100,{"topic":"t#-^","brokerName":"broker-a","queueId":0}>]}"##).times(40),
    case(Code::LITE_SUBSCRIPTION_CTL, "", r##"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c#","group":"lite","topic":"P"}]}"##).times(2000),
    case(Code::LITE_SUBSCRIPTION_CTL, "", r##"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c#","group":"lite","topic":"P","liteTopicSet":[<100,"l#-^">]}]}"##).times(60),
];
