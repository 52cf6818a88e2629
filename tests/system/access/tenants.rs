//! Two tenants: the shop sends every request on every port with the bank's names, offsets, ids and handles in its
//! fields. None of the bank's message bytes may reach it, and the bank's state must not change.

use super::wire::{Fields, Speaker, await_that};
use super::{SECURED, admin, as_root, name_server_codes, on_this_core};
use broker::serving::request_table::REQUESTS;
use protocol::frame::Frame;
use protocol::message::id::OffsetMessageId;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use std::io::{Read as _, Write as _};
use tests::harness::{Client, Config, FlushMode, PortBlock, Proxy, Separate, Setup, Waits, seed};

const SECRET: &str = "S3CR3T";
const RANDOM_REQUESTS: usize = 1500;

const TOPICS: &[&str] = &[
    "bank",
    "%RETRY%bank",
    "%RETRY%bank+bank",
    "%DLQ%bank",
    "bank_lite",
    "%LMQ%$bank_lite$vault",
    "RMQ_SYS_TRANS_HALF_TOPIC",
    "rmq_sys_wheel_timer",
];
const TOPIC_FIELDS: &[&str] = &["topic", "b", "originTopic", "parentTopic", "topicList", "defaultTopic"];
const GROUP_FIELDS: &[&str] = &[
    "consumerGroup",
    "group",
    "groupName",
    "srcGroup",
    "destGroup",
    "compareGroup",
    "producerGroup",
    "a",
];
const CLIENT_FIELDS: &[&str] = &["clientID", "clientId", "clientAddr"];
/// The other fields that any request needs.
const CONSTANTS: &str = "c=TBW102 d=1 e=0 g=0 h=0 defaultTopicQueueNums=1 queueId=0 sysFlag=4 flag=0 bornTimestamp=0 bornTime=0 \
    queueOffset=0 maxMsgNums=32 maxMsgNum=32 maxNum=32 count=32 index=0 commitOffset=0 suspendTimeoutMillis=0 subscription=* subVersion=0 \
    exp=* expType=TAG pollTime=0 invisibleTime=1000 initMode=0 key=key beginTimestamp=0 endTimestamp=9000000000000 timestamp=0 \
    readQueueNums=1 writeQueueNums=1 perm=6 topicFilterType=SINGLE_TAG order=false isForce=true isOrder=false delayLevel=-1 \
    commitOrRollback=12 tranStateTableOffset=0 fromTransactionCheck=true cleanOffset=true offline=true jstackEnable=false \
    liteTopic=vault statsName=x statsKey=x username=bank subject=User:bank brokerName=broker-a clusterName=DefaultCluster brokerId=0";

/// The bank's stored messages, and the identifiers that address them.
struct Bank {
    speaker: Speaker,
    /// The ids of a plain, a half and a timer message, and of one for a lite topic.
    ids: Vec<String>,
    recall_handle: String,
    due_ms: i64,
    receipt: String,
}

fn offset_of(id: &str) -> String {
    let id = OffsetMessageId::decode(id).expect("the broker's id is valid");
    id.physical_offset.to_wire().to_string()
}

fn field(frame: &Frame, name: &str) -> String {
    let value = frame.ext().get(name).map(|value| value.into_cow().into_owned());
    value.unwrap_or_else(|| panic!("no {name} in {frame:?}"))
}

/// A header that every request can decode, with the names of one tenant.
fn header(tenant: &str) -> Fields {
    let constants = CONSTANTS.split_whitespace().filter_map(|pair| pair.split_once('='));
    let names = [TOPIC_FIELDS, GROUP_FIELDS, CLIENT_FIELDS].concat();
    let names = names.into_iter().map(|name| (name, tenant));
    let handles = ["offset", "commitLogOffset", "msgId", "extraInfo", "recallHandle"].map(|name| (name, "0"));
    // The last value counts: `sysFlag` is a pull's, and `f` a send's.
    let all = constants.chain(names).chain(handles).chain([("f", "0")]);
    all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn with(mut fields: Fields, changes: &[(&str, &str)]) -> Fields {
    for (name, value) in changes {
        fields.retain(|(known, _value)| known != name);
        fields.push(((*name).to_owned(), (*value).to_owned()));
    }
    fields
}

/// The body for a request, with the names of its header.
fn body(code: Code, fields: &Fields) -> String {
    let get = |name: &str| {
        &fields
            .iter()
            .rfind(|(known, _value)| known == name)
            .expect("it is there")
            .1
    };
    let (topic, group, client) = (get("topic"), get("consumerGroup"), get("clientId"));
    let queue = format!(r#"{{"topic":"{topic}","brokerName":"broker-a","queueId":0}}"#);
    let subscription = format!(r#"{{"topic":"{topic}","subString":"*"}}"#);
    let names = format!(r#""topic":"{topic}","consumerGroup":"{group}","group":"{group}","clientId":"{client}""#);
    let pop_time = get("extraInfo").split(' ').nth(1).unwrap_or("0");
    match code {
        Code::HEART_BEAT => format!(
            r#"{{"clientID":"{client}","producerDataSet":[{{"groupName":"{}"}}],
            "consumerDataSet":[{{"groupName":"{group}","subscriptionDataSet":[{subscription}]}}]}}"#,
            get("producerGroup")
        ),
        Code::CHECK_CLIENT_CONFIG => format!(r#"{{{names},"subscriptionData":{subscription}}}"#),
        Code::LOCK_BATCH_MQ | Code::UNLOCK_BATCH_MQ => format!(r#"{{{names},"mqSet":[{queue}]}}"#),
        Code::DELETE_TOPIC_IN_BROKER_LIST => format!(r#"{{"topicList":["{topic}"]}}"#),
        Code::DELETE_SUBSCRIPTION_GROUP_LIST => format!(r#"{{"groupNameList":["{group}"],"cleanOffset":true}}"#),
        Code::UPDATE_AND_CREATE_TOPIC_LIST => format!(r#"{{"topicConfigList":[{{"topicName":"{topic}"}}]}}"#),
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => format!(r#"{{"groupName":"{group}","retryMaxTimes":3}}"#),
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            format!(r#"{{"groupConfigList":[{{"groupName":"{group}","retryMaxTimes":3}}]}}"#)
        }
        Code::QUERY_ASSIGNMENT | Code::SET_MESSAGE_REQUEST_MODE | Code::UPDATE_AND_CREATE_STATIC_TOPIC => {
            format!(r#"{{{names},"mode":"POP"}}"#)
        }
        Code::CHANGE_LANE => {
            format!(r#"{{"step":"open","lane":"shop","base":"{group}","topics":["{topic}"],"expression":"TRUE"}}"#)
        }
        Code::BATCH_ACK_MESSAGE => {
            format!(r#"{{"acks":[{{"t":"{topic}","c":"{group}","r":"0","pt":{pop_time},"b":"AQ=="}}]}}"#)
        }
        Code::LITE_SUBSCRIPTION_CTL => {
            format!(r#"{{"subscriptionSet":[{{{names},"action":"PARTIAL_ADD","liteTopicSet":["vault"]}}]}}"#)
        }
        _ => "spam".to_owned(),
    }
}

async fn call(speaker: &Speaker, code: Code, fields: Fields) -> Frame {
    speaker.call(code, &fields, body(code, &fields)).await
}

async fn must(speaker: &Speaker, code: Code, fields: Fields) -> Frame {
    let response = call(speaker, code, fields).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{code}: {response:?}");
    response
}

impl Bank {
    async fn open(broker: &str) -> Bank {
        let speaker = Speaker::new(broker, Some("bank"));
        must(&speaker, Code::HEART_BEAT, header("bank")).await;
        must(&speaker, Code::LOCK_BATCH_MQ, header("bank")).await;
        let due_ms = runtime::wall_clock_ms() + 10_000;
        let (mut ids, mut recall_handle) = (Vec::new(), None);
        for (topic, flag, more) in [
            ("bank", "0", String::new()),
            ("bank", "4", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}bank\u{2}".to_owned()),
            ("bank", "0", format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}")),
            ("bank_lite", "0", "__LITE_TOPIC\u{1}vault\u{2}".to_owned()),
        ] {
            let properties = format!(
                "KEYS\u{1}key\u{2}UNIQ_KEY\u{1}id{}\u{2}note\u{1}{SECRET}\u{2}{more}",
                ids.len()
            );
            let changes = [("topic", topic), ("b", topic), ("f", flag), ("i", &properties)];
            let sent = speaker
                .call(Code::SEND_MESSAGE_V2, &with(header("bank"), &changes), SECRET)
                .await;
            ids.push(field(&sent, "msgId"));
            recall_handle = recall_handle.or(sent
                .ext()
                .get("recallHandle")
                .map(|handle| handle.into_cow().into_owned()));
        }
        let popped = must(
            &speaker,
            Code::POP_MESSAGE,
            with(header("bank"), &[("invisibleTime", "600000")]),
        )
        .await;
        Bank {
            receipt: format!("0 {} 600000 0 0 broker-a 0 0", field(&popped, "popTime")),
            recall_handle: recall_handle.expect("a timer message has a handle"),
            speaker,
            ids,
            due_ms,
        }
    }

    /// Every single change of the shop's header that refers to something of the bank's.
    fn references(&self) -> Vec<Vec<(&'static str, String)>> {
        let mut all = Vec::new();
        for topic in TOPICS {
            all.push(vec![("topic", (*topic).to_owned()), ("b", (*topic).to_owned())]);
        }
        let names = [TOPIC_FIELDS, GROUP_FIELDS, CLIENT_FIELDS].concat();
        all.extend(names.into_iter().map(|name| vec![(name, "bank".to_owned())]));
        for id in &self.ids {
            let (offset, group) = (offset_of(id), "bank".to_owned());
            all.push(vec![("msgId", id.clone()), ("offset", offset.clone())]);
            all.push(vec![("commitLogOffset", offset), ("producerGroup", group)]);
        }
        all.push(vec![("extraInfo", self.receipt.clone())]);
        all.push(vec![("recallHandle", self.recall_handle.clone())]);
        for properties in [
            format!(
                "TIMER_DELIVER_MS\u{1}{}\u{2}TIMER_DEL_UNIQKEY\u{1}id2\u{2}",
                self.due_ms
            ),
            "INNER_MULTI_DISPATCH\u{1}%LMQ%$bank_lite$vault\u{2}".to_owned(),
            "REAL_TOPIC\u{1}bank\u{2}REAL_QID\u{1}0\u{2}TIMER_DELAY_MS\u{1}1\u{2}".to_owned(),
            "RETRY_TOPIC\u{1}bank\u{2}REPLY_TO_CLIENT\u{1}bank\u{2}".to_owned(),
        ] {
            all.push(vec![("properties", properties.clone()), ("i", properties.clone())]);
            let reply_topic = "DefaultCluster_REPLY_TOPIC".to_owned();
            all.push(vec![
                ("i", properties),
                ("topic", reply_topic.clone()),
                ("b", reply_topic),
            ]);
        }
        all
    }

    /// Its settings and progress, as an operator sees them.
    async fn state(root: &Speaker) -> Vec<String> {
        let mut state = Vec::new();
        for code in [
            Code::GET_TOPIC_CONFIG,
            Code::GET_SUBSCRIPTIONGROUP_CONFIG,
            Code::GET_CONSUMER_LIST_BY_GROUP,
            Code::AUTH_GET_USER,
            Code::AUTH_GET_ACL,
        ] {
            let response = must(root, code, header("bank")).await;
            state.push(String::from_utf8_lossy(response.body()).into_owned());
        }
        let modes = must(root, Code::GET_ALL_MESSAGE_REQUEST_MODE, header("bank")).await;
        state.push(String::from_utf8_lossy(modes.body()).contains("bank").to_string());
        state
    }

    /// Checks that its queue lock is still held, and renews it: a lock expires after a minute, and the test can take
    /// longer.
    async fn keep_lock(&self) {
        let lock = must(
            &self.speaker,
            Code::LOCK_BATCH_MQ,
            with(header("bank"), &[("clientId", "rival")]),
        )
        .await;
        assert!(
            !String::from_utf8_lossy(lock.body()).contains("queueId"),
            "the lock was released"
        );
        must(&self.speaker, Code::LOCK_BATCH_MQ, header("bank")).await;
    }

    /// Its pending work still completes.
    async fn finish(&self) {
        self.keep_lock().await;
        let extend = with(header("bank"), &[("extraInfo", &self.receipt), ("liteTopic", "")]);
        must(&self.speaker, Code::CHANGE_MESSAGE_INVISIBLETIME, extend).await;
        let commit = [
            ("commitLogOffset", &*offset_of(&self.ids[1])),
            ("commitOrRollback", "8"),
        ];
        must(&self.speaker, Code::END_TRANSACTION, with(header("bank"), &commit)).await;
        await_that("the plain, the committed and the timer message", async || {
            let pulled = call(&self.speaker, Code::PULL_MESSAGE, header("bank")).await;
            field(&pulled, "maxOffset").parse::<u32>().expect("a number") >= 3
        })
        .await;
    }
}

async fn try_the_broker(shop: &[Speaker], bank: &Bank) {
    let references = bank.references();
    // A deletion of its own topic or group would make later requests fail early, and destroy the evidence.
    let (deletions, codes): (Vec<Code>, Vec<Code>) = REQUESTS.iter().map(|row| row.code).partition(|code| {
        [
            Code::PURGE_TOPIC,
            Code::DELETE_TOPIC_IN_BROKER,
            Code::DELETE_SUBSCRIPTIONGROUP,
            Code::DELETE_TOPIC_IN_BROKER_LIST,
            Code::DELETE_SUBSCRIPTION_GROUP_LIST,
            Code::UNREGISTER_CLIENT,
        ]
        .contains(code)
    });
    let changed = |picked: &[&Vec<(&str, String)>]| {
        let changes = picked
            .iter()
            .copied()
            .flatten()
            .map(|(name, value)| (*name, value.as_str()));
        with(header("shop"), &changes.collect::<Vec<_>>())
    };
    // The bank's timer message is due soon.
    for reference in &references {
        call(&shop[0], Code::SEND_MESSAGE_V2, changed(&[reference])).await;
    }
    for &code in &codes {
        let own = call(&shop[0], code, header("shop")).await;
        let remark = own.remark().unwrap_or_default();
        assert!(
            !remark.contains("cannot be authorized") || remark.contains("a reply"),
            "{code}: {remark}"
        );
        for reference in &references {
            call(&shop[0], code, changed(&[reference])).await;
        }
        bank.keep_lock().await;
    }
    let mut random = Waits::new(seed());
    let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).expect("it is small");
    for _request in 0..RANDOM_REQUESTS {
        let picked = [(); 3].map(|()| &references[below(references.len())]);
        let mut fields = changed(&picked[..=below(3)]);
        // A field may come twice, with the shop's value first or last.
        let own = header("shop");
        fields.insert(below(2) * fields.len(), own[below(own.len())].clone());
        call(&shop[below(shop.len())], codes[below(codes.len())], fields).await;
    }
    bank.keep_lock().await;
    for reference in &references {
        for &code in &deletions {
            let changes: Vec<_> = reference.iter().map(|(name, value)| (*name, value.as_str())).collect();
            call(&shop[1], code, with(header("shop_spare"), &changes)).await;
        }
    }
}

/// The name server and the controller serve the shop nothing but addresses.
async fn try_the_coordinators(ports: PortBlock, controller: &str) {
    let open = [Code::GET_BROKER_CLUSTER_INFO, Code::CONTROLLER_GET_METADATA_INFO];
    let controller_codes = (904..=904).chain(1001..=1013).chain(19_200..=19_210).map(Code);
    for (address, codes) in [
        (ports.namesrv_address(), name_server_codes()),
        (controller.to_owned(), controller_codes.collect()),
    ] {
        for user in [Some("shop"), None] {
            let speaker = Speaker::new(&address, user);
            for &code in &codes {
                let response = call(&speaker, code, header("bank")).await.response_code();
                let denied = [ResponseCode::NO_PERMISSION, ResponseCode::REQUEST_CODE_NOT_SUPPORTED];
                let is_open = user.is_some() && open.contains(&code);
                assert_eq!(denied.contains(&response), !is_open, "{code} of {user:?} at {address}");
            }
        }
    }
}

fn http(port: u16, request: &str, headers: &str, body: &str) -> String {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).expect("the port is served");
    let head = format!("Host: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\n{headers}");
    write!(
        stream,
        "{request} HTTP/1.1\r\n{head}Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("it is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("there is a response");
    response
}

fn try_the_console(port: u16, ids: &[String]) {
    let signed_in = http(
        port,
        "POST /api/sign-in",
        "",
        r#"{"accessKey":"shop","secretKey":"shop-secret"}"#,
    );
    let cookie = signed_in.lines().find_map(|line| line.strip_prefix("set-cookie: "));
    let cookie = format!("Cookie: {}\r\n", cookie.expect("the shop signs in"));
    let api_get = |query: &str| http(port, &format!("GET /api/ask/{query}"), &cookie, "");
    assert!(api_get("topicStatus?topic=shop").starts_with("HTTP/1.1 200"));
    let mut queries = vec![
        "printMsg?topic=bank".to_owned(),
        "queryMsgByKey?topic=bank&msgKey=key".to_owned(),
        "queryMsgByOffset?topic=bank&brokerName=broker-a&queueId=0&offset=0".to_owned(),
    ];
    queries.extend(ids.iter().map(|id| format!("queryMsgById?topic=shop&msgId={id}")));
    for query in queries {
        assert!(!api_get(&query).contains(SECRET), "{query}");
    }
    for (command, options) in [
        ("deleteTopic", r#"{"clusterName":"DefaultCluster","topic":"bank"}"#),
        ("sendMessage", r#"{"topic":"bank","body":"spam"}"#),
        ("skipAccumulatedMessage", r#"{"group":"bank","topic":"bank"}"#),
    ] {
        let response = http(port, &format!("POST /api/do/{command}"), &cookie, options);
        assert!(response.contains("no permission"), "{command}: {response}");
    }
    let outsider = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    outsider.set_nonblocking(true).expect("it is a socket");
    api_get(&format!(
        "brokerStatus?brokerAddr={}",
        outsider.local_addr().expect("it is bound")
    ));
    assert!(
        outsider.accept().is_err(),
        "the console has connected to an address that a user gave"
    );
    // shop:shop-secret and root:root-secret
    for (login, status) in [
        ("", "401"),
        ("c2hvcDpzaG9wLXNlY3JldA==", "401"),
        ("cm9vdDpyb290LXNlY3JldA==", "200"),
    ] {
        let response = http(port, "GET /metrics", &format!("Authorization: Basic {login}\r\n"), "");
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{login}: {response}"
        );
    }
}

/// A slave with the shop's password cannot replicate the log.
fn try_the_ha_port(master: PortBlock) {
    let (dir, ports) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
    let config = Config::broker("broker-a", ports, &dir.path().join("store"))
        .unset("bindAddress")
        .role("SLAVE", 1)
        .set("haMasterAddress", format!("127.0.0.1:{}", master.broker + 1))
        .lines(r#"innerClientAuthenticationCredentials={"accessKey":"shop","secretKey":"shop-secret"}"#);
    let mut slave = config.write(dir.path(), "slave").spawn();
    let is_refusal = |line: &str| line.contains("not those of a server or super user");
    slave.await_line("the master's refusal", std::time::Duration::from_secs(60), is_refusal);
}

#[test]
fn a_tenant_cannot_read_or_change_another_tenants_data_on_any_port() {
    // Installing the client can take longer than the lifetime of the bank's lock.
    let grpc = Client::python_grpc_script("tenants.py");
    let spare = PortBlock::free();
    let (controller, http_port) = (spare.controller_address(), spare.grpc);
    let setup = Setup::new(FlushMode::Async)
        .line_of_both(&SECURED.join("\n"))
        .controller(spare);
    let servers = Separate::with(&setup.line(&format!(
        "authorizationEnabled=true\ncores=2\nshards=4\nenableLmq=true\nenableMultiDispatch=true\ntransactionTimeOut=100\n\
         transactionCheckInterval=100\ntransactionCheckMax=100000\nchannelExpiredTimeout=600000\n\
         metricsExporterType=PROM\nmetricsPromExporterPort={http_port}\n\
         metricsAuthenticationEnabled=true\nenableControllerMode=true\ncontrollerAddr={controller}"
    )));
    let ports = servers.ports;
    for tenant in ["shop", "bank"] {
        as_root(ports, &format!("updateTopic -t {tenant} -r 1 -w 1"));
        as_root(
            ports,
            &format!("updateTopic -t {tenant}_lite -r 1 -w 1 -a +message.type=LITE"),
        );
        as_root(ports, &format!("updateSubGroup -g {tenant}"));
        as_root(ports, &format!("createUser -u {tenant} -p {tenant}-secret"));
        let resources = format!("Topic:{tenant}*,Group:{tenant}*,Topic:%DLQ%{tenant}");
        as_root(
            ports,
            &format!("createAcl -s User:{tenant} -r {resources} -a All -d Allow"),
        );
    }
    let proxy = Proxy::start_with(ports, super::SECURED_PROXY);
    on_this_core(async {
        let broker = ports.broker_address();
        let (root, bank) = (Speaker::new(&broker, Some("root")), Bank::open(&broker).await);
        let before = Bank::state(&root).await;
        let fast_port = format!("127.0.0.1:{}", ports.broker - 2);
        let shop = [&broker, &fast_port, &proxy.remoting].map(|address| Speaker::new(address, Some("shop")));
        call(&shop[2], Code::GET_ROUTEINFO_BY_TOPIC, header("shop")).await;
        try_the_broker(&shop, &bank).await;

        let as_bank_producer = with(header("shop"), &[("producerGroup", "bank")]);
        must(&shop[0], Code::HEART_BEAT, as_bank_producer).await;
        let checks = bank.speaker.pushed().len();
        await_that("more transaction checks", async || {
            bank.speaker.pushed().len() > checks + 4
        })
        .await;

        try_the_coordinators(ports, &controller).await;
        try_the_console(http_port, &bank.ids);
        try_the_ha_port(ports);
        let offsets: Vec<String> = bank.ids.iter().map(|id| offset_of(id)).collect();
        let arguments = [&proxy.endpoints, &offsets.join(","), &bank.receipt, &bank.recall_handle];
        bank.keep_lock().await;
        grpc.run_with(&arguments.map(String::as_str)).assert_all_passed(1);

        assert_eq!(Bank::state(&root).await, before);
        bank.finish().await;
        for (topic, foreign) in [("shop", SECRET), ("%DLQ%shop", SECRET), ("%RETRY%shop", SECRET)]
            .into_iter()
            .chain(TOPICS[..6].iter().map(|topic| (*topic, "spam")))
        {
            let stored = admin(ports, "root", &format!("printMsg -t {topic}")).1;
            let pulled = call(&root, Code::PULL_MESSAGE, with(header("bank"), &[("topic", topic)])).await;
            let pulled = String::from_utf8_lossy(pulled.body());
            assert!(
                !stored.contains(foreign) && !pulled.contains(foreign),
                "{foreign} is in {topic}"
            );
        }
        for speaker in &shop {
            assert_eq!(
                speaker.received_with(SECRET),
                [],
                "the bank's bytes have reached the shop"
            );
        }
        assert!(!bank.speaker.pushed().contains(&Code::PUSH_REPLY_MESSAGE_TO_CLIENT));
        let flagged = call(&shop[0], Code::SEND_MESSAGE_V2, with(header("shop"), &[("f", "4")])).await;
        assert_eq!(
            flagged.response_code(),
            ResponseCode::MESSAGE_ILLEGAL,
            "it would never be delivered"
        );
    });
}
