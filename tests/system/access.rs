//! A cluster with authentication: real clients sign in, and every broker request is denied to users without permission.

mod balancers;
mod clients;
mod clusters;
mod expiry;
mod incidents;
mod lanes;
mod limits;
mod proxy_only;
mod revocations;
mod secrets;
mod story;
mod tenants;
mod upgrade;
mod wire;

use auth::Credentials;
use broker::serving::request_table::{REQUESTS, Row};
use bytes::Bytes;
use client::{Admin, Client as OwnClient, Message, NoFields, Producer};
use protocol::access::{Access, Action};
use protocol::body::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use protocol::body::to_java_json;
use protocol::body::topic::TopicConfig;
use protocol::frame::Frame;
use protocol::header::query::ViewMessageRequest;
use protocol::header::send::SendBackRequest;
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connections, Limits, NoRequests, RpcClient};
use runtime::probe::{IoPath, Refusal};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use tests::harness::{Client, FlushMode, PortBlock, Proxy, Separate, Setup, binary};

const LIMIT: Duration = Duration::from_secs(5);

const SECURED: [&str; 2] = [
    "authenticationEnabled=true",
    r#"initAuthenticationUser={"username":"root","password":"root-secret"}"#,
];
const SECURED_PROXY: &str = r#", "authenticationEnabled": true, "authorizationEnabled": true,
    "innerClientAuthenticationCredentials": {"accessKey": "root", "secretKey": "root-secret"}"#;

/// Runs mqadmin, and returns whether it succeeded, and its output.
fn admin_with(ports: PortBlock, (user, password): (&str, &str), command: &str) -> (bool, String) {
    let mut mqadmin = Command::new(binary("mqadmin"));
    mqadmin.args(command.split(' ')).args(["-n", &ports.namesrv_address()]);
    let output = mqadmin
        .env("RINGMQ_ACCESS_KEY", user)
        .env("RINGMQ_SECRET_KEY", password)
        .output();
    let output = output.expect("mqadmin runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

fn admin(ports: PortBlock, user: &str, command: &str) -> (bool, String) {
    admin_with(ports, (user, &format!("{user}-secret")), command)
}

/// Runs a cluster-wide mqadmin command as root, retrying until the cluster has a master.
fn as_root(ports: PortBlock, command: &str) {
    let began = std::time::Instant::now();
    while let (false, output) = admin(ports, "root", &format!("{command} -c DefaultCluster")) {
        assert!(began.elapsed() < 6 * LIMIT, "{command}: {output}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// A cluster with authentication and authorization, in which root is the only user.
fn secured_cluster() -> Separate {
    let setup = Setup::new(FlushMode::Async)
        .line_of_both(&SECURED.join(
            "
",
        ))
        .line("authorizationEnabled=true")
        .line("cores=2");
    Separate::with(&setup)
}

fn on_this_core<T>(work: impl Future<Output = T>) -> T {
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).expect("an event loop can be created")
}

async fn add_user(admin: &Admin, broker: &str, name: &str, rules: &[(&str, Action)]) {
    let user = UserInfo {
        username: Some(name.to_owned()),
        password: Some(format!("{name}-secret")),
        ..UserInfo::default()
    };
    admin.create_user(broker, &user).await.expect("root can create users");
    let entry = |(resource, action): &(&str, Action)| PolicyEntryInfo {
        resource: Some((*resource).to_owned()),
        actions: action
            .any_of()
            .iter()
            .take(1)
            .map(|action| action.name().to_owned())
            .collect(),
        source_ips: None,
        decision: Some("Allow".to_owned()),
    };
    let acl = AclInfo {
        subject: Some(format!("User:{name}")),
        policies: vec![PolicyInfo {
            policy_type: None,
            entries: rules.iter().map(entry).collect(),
        }],
    };
    admin.set_acl(broker, &acl).await.expect("root can grant permissions");
}

/// An admin client that signs as root.
fn root(servers: &Separate) -> Admin {
    let client = OwnClient::new(&servers.ports.namesrv_address()).expect("the name server address is valid");
    client.sign_as(Credentials::new("root", "root-secret"));
    Admin::new(&client)
}

#[test]
fn java_clients_are_authenticated_and_authorized() {
    let servers = secured_cluster();
    let name_server = servers.ports.namesrv_address();
    let signed = |client: Client, name: &str| client.signed(name, &format!("{name}-secret"));
    signed(Client::java_scenarios("push*", "ROCKETMQ"), "root")
        .run(&name_server)
        .assert_all_passed(10);
    on_this_core(async {
        let (admin, broker) = (root(&servers), servers.ports.broker_address());
        for topic in ["shop", "shop_other"] {
            let config = TopicConfig {
                topic_name: topic.to_owned(),
                ..TopicConfig::default()
            };
            admin
                .create_topic(&broker, &config)
                .await
                .expect("root can create topics");
        }
        let rules = [
            ("Topic:shop", Action::Pub),
            ("Topic:shop", Action::Sub),
            ("Group:shop_group", Action::Sub),
        ];
        add_user(&admin, &broker, "seller", &rules).await;
    });
    let over_tls = signed(Client::unauthorized("shop"), "seller").property("tls.enable", "true");
    over_tls.run(&name_server).assert_all_passed(5);
}

#[test]
fn grpc_clients_are_authenticated_and_authorized_over_tls() {
    let servers = secured_cluster();
    on_this_core(async {
        let (admin, broker) = (root(&servers), servers.ports.broker_address());
        for topic in ["grpc_send", "grpc_push", "grpc_refused"] {
            let config = TopicConfig {
                topic_name: topic.to_owned(),
                ..TopicConfig::default()
            };
            admin
                .create_topic(&broker, &config)
                .await
                .expect("root can create topics");
        }
        let rules = [
            ("Topic:grpc_send", Action::Pub),
            ("Topic:not_there_grpc", Action::Pub),
            ("Topic:grpc_push", Action::Pub),
            ("Topic:grpc_push", Action::Sub),
            ("Group:grpc_push_group", Action::Sub),
            // A group permission without a topic permission is not enough to consume.
            ("Group:grpc_refused_group", Action::Sub),
        ];
        add_user(&admin, &broker, "seller", &rules).await;
    });
    let proxy = Proxy::start_with(servers.ports, SECURED_PROXY);
    let run = |name: &str, secret: &str, scenarios: &[&str]| {
        let mut arguments = vec![
            "--endpoints",
            proxy.endpoints.as_str(),
            "--prefix",
            "grpc",
            "--tls",
            "true",
        ];
        arguments.extend(["--access-key", name, "--secret-key", secret]);
        arguments.extend(scenarios);
        Client::java_grpc()
            .run_with(&arguments)
            .assert_all_passed(scenarios.len());
    };
    run("seller", "seller-secret", &["send", "push"]);
    run("seller", "seller-secret", &["refused"]);
    run("seller", "wrong-secret", &["refused"]);
    run("stranger", "seller-secret", &["refused"]);
}

#[test]
fn idle_connections_do_not_lock_users_out_under_a_low_descriptor_limit() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let servers = secured_cluster();
    let limit = Rlimit {
        current: Some(256),
        maximum: Some(256),
    };
    let broker = Pid::from_raw(servers.broker_pid().cast_signed());
    prlimit(broker, Resource::Nofile, limit).expect("a limit can be lowered");
    let address = servers.ports.broker_address();
    let _idle: Vec<_> = (0..400).map(|_number| std::net::TcpStream::connect(&address)).collect();
    let (succeeded, output) = admin(servers.ports, "root", &format!("brokerStatus -b {address}"));
    assert!(succeeded, "{output}");
}

/// Writes `mine` into the header fields that a row's access check reads.
fn fields(row: &Row, out: &mut HeaderWriter<'_>) {
    match row.access {
        Access::Topic(_, topic) => out.put(topic, "mine"),
        Access::Group(_, group) | Access::GroupIfNamed(_, group) => out.put(group, "mine"),
        Access::TopicAndGroup(_, topic, group) => {
            out.put(topic, "mine");
            out.put(group, "mine");
        }
        _ => {}
    }
}

/// A body that names the topic or group `mine`, for requests that are authorized by their body.
fn body(row: &Row) -> Bytes {
    let text = match row.code {
        RequestCode::HEART_BEAT => r#"{"clientID":"c","consumerDataSet":[{"groupName":"mine"}]}"#,
        RequestCode::CHECK_CLIENT_CONFIG => r#"{"clientId":"c","group":"mine","subscriptionData":{"topic":"mine"}}"#,
        RequestCode::LOCK_BATCH_MQ | RequestCode::UNLOCK_BATCH_MQ => r#"{"clientId":"c","consumerGroup":"mine"}"#,
        RequestCode::DELETE_TOPIC_IN_BROKER_LIST => r#"{"topicList":["mine"]}"#,
        RequestCode::DELETE_SUBSCRIPTION_GROUP_LIST => r#"{"groupNameList":["mine"]}"#,
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST => r#"{"topicConfigList":[{"topicName":"mine"}]}"#,
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => r#"{"groupName":"mine"}"#,
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => r#"{"groupConfigList":[{"groupName":"mine"}]}"#,
        RequestCode::QUERY_ASSIGNMENT | RequestCode::SET_MESSAGE_REQUEST_MODE => {
            r#"{"topic":"mine","consumerGroup":"mine"}"#
        }
        RequestCode::CHANGE_LANE => r#"{"step":"close","lane":"lane","base":"mine"}"#,
        RequestCode::BATCH_ACK_MESSAGE => r#"{"acks":[{"t":"mine","c":"mine"}]}"#,
        RequestCode::LITE_SUBSCRIPTION_CTL => r#"{"subscriptionSet":[{"clientId":"c","topic":"mine","group":"mine"}]}"#,
        _ => "",
    };
    Bytes::from_static(text.as_bytes())
}

/// Whether a request passed the access checks, whatever its handler returned.
fn passed(response: &Frame) -> bool {
    let remark = response.remark().unwrap_or_default();
    let refusals = [
        "not signed",
        "check signature failed",
        "has no permission to access",
        "cannot be authorized",
    ];
    let refused = refusals.iter().any(|text| remark.contains(text));
    assert!(
        !refused || response.response_code() == ResponseCode::NO_PERMISSION,
        "{remark}"
    );
    !refused
}

#[test]
fn every_request_is_served_only_to_authorized_users() {
    let servers = secured_cluster();
    on_this_core(async {
        let admin = root(&servers);
        let broker = servers.ports.broker_address();
        // The fast port, which holds no requests.
        let fast = format!("127.0.0.1:{}", servers.ports.broker - 2);
        let speaker = |credentials| {
            let connections = Connections::new(Limits::default()).signing(credentials);
            RpcClient::new(connections, Rc::new(NoRequests))
        };
        let mut wrong = Vec::new();
        for (number, row) in REQUESTS.iter().enumerate() {
            let action = match row.access {
                Access::Open => continue,
                Access::Topic(action, _)
                | Access::Group(action, _)
                | Access::GroupIfNamed(action, _)
                | Access::TopicAndGroup(action, _, _)
                | Access::InBody(action)
                | Access::Topics(action)
                | Access::Groups(action)
                | Access::Cluster(action) => action,
            };
            let (user, other) = (format!("user{number}"), format!("other{number}"));
            let own = match row.access {
                Access::Topics(_) | Access::Groups(_) => ["Topic:*", "Group:*", "Cluster:none"],
                _ => ["Topic:mine", "Group:mine", "Cluster:DefaultCluster"],
            };
            add_user(&admin, &broker, &user, &own.map(|resource| (resource, action))).await;
            add_user(
                &admin,
                &broker,
                &other,
                &["Topic:yours", "Group:yours", "Cluster:yours"].map(|r| (r, action)),
            )
            .await;
            let senders = [
                ("no credentials", None, false),
                ("a wrong secret", Some((user.as_str(), "wrong".to_owned())), false),
                (
                    "an unknown name",
                    Some(("stranger", "stranger-secret".to_owned())),
                    false,
                ),
                (
                    "another user's permissions",
                    Some((other.as_str(), format!("{other}-secret"))),
                    false,
                ),
                (
                    "the required permission",
                    Some((user.as_str(), format!("{user}-secret"))),
                    true,
                ),
            ];
            for (who, credentials, expected) in senders {
                let rpc = speaker(credentials.map(|(name, secret)| Credentials::new(name, &secret)));
                // An authorized request that is held gets no response within the limit.
                let limit = if expected && row.held {
                    Duration::from_millis(300)
                } else {
                    LIMIT
                };
                for port in [&broker, &fast] {
                    let response = rpc
                        .invoke(port, row.code, |out| fields(row, out), body(row), limit)
                        .await;
                    let served = match &response {
                        Ok(response) => passed(response),
                        Err(remoting::RequestError::TimedOut { .. }) => expected && row.held,
                        Err(error) => panic!("{} as {who} at {port}: {error}", row.code),
                    };
                    if served != expected {
                        wrong.push(format!("{} as {who} at {port}: {response:?}", row.code));
                    }
                }
            }
            // A signature covers one request, so it is rejected with different fields.
            let rpc = speaker(None);
            let stolen =
                Credentials::new(&user, &format!("{user}-secret")).fields(protocol::ext::ExtFields::Empty, b"");
            let replay = |out: &mut HeaderWriter<'_>| {
                fields(row, out);
                stolen.iter().for_each(|(name, value)| out.put(name, value));
                out.put("more", "x");
            };
            let response = rpc.invoke(&broker, row.code, replay, body(row), LIMIT).await;
            if response.as_ref().is_ok_and(passed) {
                wrong.push(format!(
                    "{} with the signature of another request: {response:?}",
                    row.code
                ));
            }
        }
        assert!(wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong.join("\n"));
        assert_name_server_requires_authentication(&servers).await;
    });
}

#[test]
fn access_to_a_message_is_authorized_by_its_stored_topic() {
    let servers = secured_cluster();
    on_this_core(async {
        let (admin, broker) = (root(&servers), servers.ports.broker_address());
        for topic in ["mine", "secret"] {
            let config = TopicConfig {
                topic_name: topic.to_owned(),
                ..TopicConfig::default()
            };
            admin
                .create_topic(&broker, &config)
                .await
                .expect("root can create topics");
        }
        let rules = [
            ("Topic:mine", Action::Pub),
            ("Topic:mine", Action::Sub),
            ("Topic:mine", Action::Get),
            ("Group:mine", Action::Sub),
        ];
        add_user(&admin, &broker, "spy", &rules).await;
        let client = |name: &str| {
            let client = OwnClient::new(&servers.ports.namesrv_address()).expect("the name server address is valid");
            client.sign_as(Credentials::new(name, &format!("{name}-secret")));
            client
        };
        let (owner, spy) = (client("root"), client("spy"));
        for (topic, expected) in [("mine", true), ("secret", false)] {
            let message = Message::new(topic, "hush");
            let sent = Producer::new(&owner, "producers").send(&message).await;
            let sent = sent.expect("root sends");
            let offset = OffsetMessageId::decode(&sent.offset_message_id)
                .expect("the broker names the message")
                .physical_offset
                .to_wire();
            let view = ViewMessageRequest {
                topic: Some("mine".to_owned()),
                offset,
            };
            let back = SendBackRequest {
                offset,
                group: "mine".to_owned(),
                delay_level: -1,
                origin_msg_id: None,
                origin_topic: Some("mine".to_owned()),
                unit_mode: false,
                max_reconsume_times: Some(0),
            };
            let read = spy.invoke_unchecked(&broker, RequestCode::VIEW_MESSAGE_BY_ID, &view, Bytes::new());
            let read = read.await.expect("the server responds");
            let copied = spy.invoke_unchecked(&broker, RequestCode::CONSUMER_SEND_MSG_BACK, &back, Bytes::new());
            let copied = copied.await.expect("the server responds");
            assert_eq!(
                (passed(&read), passed(&copied)),
                (expected, expected),
                "{topic}: {read:?}, {copied:?}"
            );
        }
    });
}

/// The name server's request codes that need a permission, from its own reference output.
fn name_server_codes() -> Vec<RequestCode> {
    let printed = Command::new(binary("mqnamesrv")).arg("--requests-reference").output();
    let printed = String::from_utf8(printed.expect("mqnamesrv runs").stdout).expect("it prints text");
    let rows = printed.lines().filter_map(|line| {
        let mut cells = line.split('|').map(str::trim).skip(1);
        let code = cells.next()?.parse().ok()?;
        let permission = cells.nth(1)?;
        (permission != "none").then_some(RequestCode(code))
    });
    rows.collect()
}

async fn assert_name_server_requires_authentication(servers: &Separate) {
    let address = servers.ports.namesrv_address();
    let codes = name_server_codes();
    assert!(codes.len() > 20, "{codes:?}");
    for (name, secret, expected) in [
        ("", "", false),
        ("root", "wrong", false),
        ("stranger", "root-secret", false),
        ("root", "root-secret", true),
    ] {
        let client = OwnClient::new(&address).expect("the name server address is valid");
        if !name.is_empty() {
            client.sign_as(Credentials::new(name, secret));
        }
        for &code in &codes {
            let response = client.invoke_unchecked(&address, code, &NoFields, Bytes::new()).await;
            let response = response.expect("the server responds");
            assert_eq!(passed(&response), expected, "{code} as {name:?}: {response:?}");
        }
    }
    let info = root(servers).cluster_info().await.expect("root is authorized");
    assert!(to_java_json(&info).len() > 2);
}
