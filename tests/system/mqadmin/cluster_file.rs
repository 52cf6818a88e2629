//! `mqadmin apply` and `export cluster` on secured clusters, and the other commands that change topics and groups.

use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tests::harness::{Config, PortBlock, Process, Programs, Server, apache_jars, await_that, binary, write};

const LIMIT: Duration = Duration::from_secs(120);
const SECURED: &str = r#"authenticationEnabled=true
innerClientAuthenticationCredentials={"accessKey":"server","secretKey":"server-secret"}"#;

const SHOP: &str = "
topics:
  orders: {queues: 2, attributes: {message.type: FIFO}}
  events: {queues: 2, attributes: {message.ttl: 86400}}
groups:
  billing: {consumeMessageOrderly: true}
users:
  shop:
    password: ${env:SHOP_PASSWORD}
    acl:
      - {resources: ['Topic:orders', 'Topic:events'], actions: [Pub, Get, Create]}
      - {resources: ['Group:billing'], actions: [Sub, Get, Create]}
";
const REPORTS: &str = "
topics:
  clicks: {queues: 4}
groups:
  caches: {attributes: {consume.model: BROADCASTING}}
";
const PLATFORM: &str = "
brokerConfig:
  fileReservedTime: 720
quotas:
  - {user: shop, messagesPerSecond: 1000}
";

struct Site {
    _name_server: Process,
    ports: PortBlock,
    directory: TempDir,
}

struct Broker {
    process: Option<Process>,
    server: Server,
    address: String,
}

impl Site {
    fn new() -> Site {
        let (directory, ports) = (tempfile::tempdir().expect("a temporary directory"), PortBlock::free());
        std::fs::create_dir(directory.path().join("teams")).expect("the directory is writable");
        let config = Config::name_server(ports).path("kvConfigPath", directory.path().join("kv.json"));
        Site {
            _name_server: config.lines(SECURED).write(directory.path(), "namesrv").boot(),
            ports,
            directory,
        }
    }

    fn broker(&self, name: &str, role: &str, id: u8) -> Broker {
        let (ports, file) = (PortBlock::free(), format!("{name}-{id}"));
        let server = Config::broker(name, ports, &self.directory.path().join(&file))
            .role(role, id)
            .name_servers(&[self.ports])
            .lines(SECURED)
            .lines("authorizationEnabled=true\ncores=1\nmappedFileSizeCommitLog=16777216")
            .set(
                "initAuthenticationUser",
                r#"{"username":"admin","password":"admin-secret"}"#,
            )
            .write(self.directory.path(), &file);
        let mut broker = Broker {
            process: None,
            server,
            address: ports.broker_address(),
        };
        self.start(&mut broker);
        broker
    }

    fn master(&self, name: &str) -> Broker {
        self.broker(name, "ASYNC_MASTER", 0)
    }

    fn pair(&self, name: &str) -> [Broker; 2] {
        [self.master(name), self.broker(name, "SLAVE", 1)]
    }

    fn start(&self, broker: &mut Broker) {
        broker.process = Some(broker.server.boot());
        await_that("the broker serves", LIMIT, || {
            self.run("clusterList").1.contains(&broker.address)
                && self.run(&format!("listUser -b {}", broker.address)).0 == 0
        });
    }

    fn file(&self, name: &str, text: &str) {
        write(self.directory.path(), name, text);
    }

    /// Returns the exit code, standard output and standard error.
    fn run_as(&self, user: &str, line: &str) -> (i32, String, String) {
        let mut command = Command::new(binary("mqadmin"));
        command
            .args(line.split(' '))
            .args(["--timeout", "30", "-n", &self.ports.namesrv_address()]);
        command
            .env("RINGMQ_ACCESS_KEY", user)
            .env("RINGMQ_SECRET_KEY", format!("{user}-secret"));
        command
            .env("SHOP_PASSWORD", "shop-secret")
            .current_dir(self.directory.path());
        let output = command.output().expect("mqadmin runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("the output is text"));
        (output.status.code().expect("mqadmin exits"), out, err)
    }

    fn run(&self, line: &str) -> (i32, String) {
        let (code, out, err) = self.run_as("admin", line);
        (code, out + &err)
    }

    /// Runs a command on the cluster, and checks its exit code and that its output has each text.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, texts: &[&str]) -> String {
        let selector = if line.contains(" -b ") {
            ""
        } else {
            " -c DefaultCluster"
        };
        let (found, output) = self.run(&format!("{line}{selector}"));
        assert!(
            found == code && texts.iter().all(|text| output.contains(text)),
            "{line}: {found}: {output}"
        );
        output
    }

    fn json(&self, line: &str) -> Value {
        let (_code, out, err) = self.run_as("admin", &format!("{line} --output json"));
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{line}: {error}: {out}{err}"))
    }

    /// One field of a topic or group, on each replica group that has it.
    fn values(&self, noun: &str, name: &str, field: &str) -> Value {
        let rows = self.json(&format!("{noun} settings --name {name}"));
        let rows = rows.as_array().expect("a list of brokers").iter();
        rows.map(|row| row["config"][field].clone()).collect()
    }

    fn send(&self, topic: &str, broker_name: &str, queue_id: u8) {
        let line = format!("sendMessage -t {topic} -p hello -b {broker_name} -i {queue_id}");
        await_that("the topic has a route", LIMIT, || self.run(&line).0 == 0);
    }
}

#[test]
fn the_files_of_three_teams_hold_through_changes_an_outage_and_a_new_pair() {
    let site = Site::new();
    let (a, mut b) = (site.pair("a"), site.pair("b"));
    for (name, text) in [
        ("shop.yaml", SHOP),
        ("reports.yml", REPORTS),
        ("platform.yaml", PLATFORM),
    ] {
        site.file(&format!("teams/{name}"), text);
    }
    site.expect(
        "apply -f teams --dry-run",
        3,
        &["create topic orders on a, b", "fileReservedTime"],
    );
    assert_eq!(site.json("export cluster -c DefaultCluster")["topics"], json!({}));
    let output = site.expect("apply -f teams", 0, &["Applied"]);
    assert!(!output.contains("shop-secret"), "{output}");
    site.expect("apply -f teams --dry-run", 0, &["0 to create, 0 to update"]);

    // An operator acts in an incident, and then a team changes its file while a master is down.
    site.expect("updateSubGroup -g billing -s false", 0, &["consumeMessageOrderly=true"]);
    site.expect("setConsumeMode -t events -g billing -m POP", 0, &[]);
    site.expect("updateUser -u shop -p rotated", 0, &[]);
    let changed = SHOP
        .replace("{queues: 2, attributes: {message.ttl: 86400}}", "{queues: 4}")
        .replace("true}", "true, retryMaxTimes: 3}")
        .replace("'Topic:orders', ", "")
        .replace("topics:", "topics:\n  refunds: {attributes: {message.type: FIFO}}");
    site.file("teams/shop.yaml", &changed);
    b[0].process.take().unwrap().kill();
    let steps = [
        "message.ttl 86400 -> none",
        "remove rule Allow Create,Get,Pub on Topic:orders",
        "skipped without --force",
    ];
    site.expect(
        "apply -f teams",
        1,
        &[&steps[..], &["failed on", "repeat the command"]].concat(),
    );
    site.start(&mut b[0]);
    site.expect(
        "apply -f teams",
        0,
        &[
            "update topic events on b:",
            "create topic refunds on a, b",
            "keep another password",
        ],
    );

    let c = site.pair("c");
    site.expect(
        "apply -f teams",
        1,
        &["skipped ordered topics, whose keys would move: orders, refunds"],
    );
    assert_eq!(site.values("topic", "events", "readQueueNums"), json!([4, 4, 4]));
    assert_eq!(site.values("topic", "orders", "readQueueNums"), json!([2, 2]));
    site.expect("apply -f teams --force", 0, &["create topic orders on c"]);
    site.expect("apply -f teams --dry-run", 0, &[]);

    assert_eq!(
        site.values("group", "billing", "consumeEnable"),
        json!([false, false, false])
    );
    assert_eq!(site.values("group", "billing", "retryMaxTimes"), json!([3, 3, 3]));
    for broker in a.iter().chain(&b).chain(&c) {
        let config = site.json(&format!("getBrokerConfig -b {}", broker.address));
        assert_eq!(config[&broker.address]["fileReservedTime"], "720");
    }
    // This compares the passwords and request modes too.
    let copy = &site.json("broker copy-metadata -b c --dry-run")["brokers"]["c"];
    assert_eq!(
        (&copy["different"], &copy["ambiguous"]),
        (&json!([]), &json!([])),
        "{copy}"
    );
    assert!(
        copy["created"]
            .as_object()
            .unwrap()
            .values()
            .all(|names| *names == json!([])),
        "{copy}"
    );
    let (code, exported, warnings) = site.run_as("admin", "export cluster -c DefaultCluster");
    assert!(
        code == 0 && warnings.contains("consumeEnable=false again: group billing"),
        "{warnings}"
    );
    assert!(
        !["rotated", "secret", "admin"]
            .iter()
            .any(|text| exported.contains(text)),
        "{exported}"
    );
    site.file("exported.yaml", &exported);
    site.expect("updateUser -u shop -s disable", 0, &[]);
    site.expect("apply -f exported.yaml --prune --dry-run", 0, &[]);
}

#[test]
fn a_dangerous_step_or_a_mistake_changes_nothing() {
    let site = Site::new();
    let _broker = site.master("a");
    let apply = |topics: &str, options: &str, code, texts: &[&str]| {
        site.file("cluster.yaml", &format!("topics:\n{topics}"));
        site.expect(&format!("apply -f cluster.yaml{options}"), code, texts);
    };
    apply("  T: {queues: 4}\n  old:\n", "", 0, &[]);
    site.send("T", "a", 2);
    apply("  T: {queues: 3}\n", "", 0, &["0 dangerous"]);
    apply(
        "  T: {queues: 2}\n  new:\n",
        "",
        1,
        &["1 unconsumed message on a can no longer be read", "--force"],
    );
    apply(
        "  T: {queues: 3}\n  new:\n",
        " --prune",
        1,
        &["delete topic old", "its messages are deleted"],
    );
    apply(
        "  new:\n  T: {attributes: {cleanup.policy: COMPACTION}}\n",
        " --force",
        1,
        &["cluster.yaml:3: topic T"],
    );
    apply(
        "  new: {brokerNames: [b]}\n",
        "",
        1,
        &["cluster.yaml:2: topic new: the cluster has no replica group b"],
    );
    apply(
        "  new:\nusers:\n  app: {password: '${env:UNSET}'}\n",
        "",
        1,
        &["cluster.yaml:4: user app", "UNSET"],
    );
    apply(
        "  new:\nusers:\n  admin:\n",
        " --force",
        1,
        &["would lock out its own user"],
    );
    let topics = || site.json("export cluster -c DefaultCluster")["topics"].clone();
    assert_eq!(topics(), json!({"T": {"queues": 3}, "old": {"queues": 8}}));

    for line in [
        "updateSubGroup -g left",
        "updateTopic -t %DLQ%left",
        "createUser -u left -p x -t Super",
    ] {
        site.expect(line, 0, &[]);
    }
    site.expect("createUser -u deployer -p deployer-secret -t Super", 0, &[]);
    apply(
        "  T: {queues: 2}\n",
        " --prune --force",
        0,
        &["no file has the section groups"],
    );
    assert_eq!(topics(), json!({"T": {"queues": 2}}));
    assert_ne!(site.run("topicRoute -t old").0, 0);
    site.file("cluster.yaml", "groups:\nusers:\n");
    let (code, out, err) = site.run_as("deployer", "apply -c DefaultCluster -f cluster.yaml --prune --force");
    assert!(
        code == 0 && out.contains("delete user left") && out.contains("2 to delete"),
        "{out}{err}"
    );
    assert_eq!(site.values("topic", "%DLQ%left", "perm"), json!([6]));
}

#[test]
fn the_name_servers_list_the_queues_of_a_topic_with_order() {
    let site = Site::new();
    let _brokers = ["a", "b"].map(|name| site.master(name));
    let list = || site.json("updateOrderConf -t T -m get")["orderConf"].clone();
    site.file("cluster.yaml", "topics: {T: {order: true, queues: 2}}");
    site.expect("apply -f cluster.yaml", 0, &[]);
    assert_eq!(list(), "a:2;b:2");
    assert_eq!(site.run("updateOrderConf -t T -m put -v b:2;a:2").0, 0);
    site.expect("updateTopic -t T -p 6", 0, &["order=true"]);
    site.expect("apply -f cluster.yaml --dry-run", 0, &[]);
    site.expect("updateTopic -t T -r 3 -w 3", 0, &["its keys move"]);
    assert_eq!(list(), "b:3;a:3");
    // A repeat completes a command that has changed a master, but not the list.
    assert_eq!(site.run("updateOrderConf -t T -m put -v b:2;a:3").0, 0);
    site.expect("updateTopic -t T -r 3 -w 3", 0, &[]);
    assert_eq!(list(), "b:3;a:3");
    site.expect("apply -f cluster.yaml --force", 0, &[]);
    assert_eq!(list(), "b:2;a:2");
    site.file(
        "cluster.yaml",
        "topics: {T: {queues: 2, attributes: {message.type: FIFO}}}",
    );
    site.expect("apply -f cluster.yaml --force", 0, &["delete orderConf T"]);
    assert_ne!(site.run("updateOrderConf -t T -m get").0, 0);

    // An operator's list never names a queue that is gone.
    assert_eq!(site.run("updateOrderConf -t T -m put -v b:2;a:1").0, 0);
    site.expect("apply -f cluster.yaml --dry-run", 0, &[]);
    site.file(
        "cluster.yaml",
        "topics: {T: {queues: 1, attributes: {message.type: FIFO}}}",
    );
    site.expect("apply -f cluster.yaml --force", 0, &[]);
    assert_eq!(list(), "b:1;a:1");
    // A repeat would no longer know the topic, so another step's failure must not leave its list.
    site.file("cluster.yaml", "topics: {refused: {attributes: {message.type: MIXED}}}");
    site.expect("apply -f cluster.yaml --prune --force", 1, &["delete orderConf T"]);
    assert_ne!(site.run("updateOrderConf -t T -m get").0, 0);

    site.expect("broker drain -b b", 0, &[]);
    site.file("cluster.yaml", "topics: {T: {order: true, queues: 2}}");
    for _run in 0..2 {
        site.expect("apply -f cluster.yaml", 0, &["b: it is drained"]);
    }
    assert_eq!(list(), "a:2");
}

#[test]
fn a_refused_object_holds_up_no_other_and_a_repeat_adds_the_request_modes() {
    let site = Site::new();
    let (a, _b) = (site.master("a"), site.master("b"));
    site.file(
        "cluster.yaml",
        "users: {server: {}}\ntopics: {A: {attributes: {message.type: MIXED}}, B: {}}",
    );
    site.expect(
        "apply -f cluster.yaml",
        1,
        &["2 of 3 steps not taken: failed to update user server"],
    );
    assert_eq!(site.values("topic", "B", "perm"), json!([6, 6]));

    // An interruption after the topic's creation leaves this state.
    site.expect(&format!("setConsumeMode -t B -g G -m POP -b {}", a.address), 0, &[]);
    site.file("cluster.yaml", "topics: {B: {}}");
    site.expect("apply -f cluster.yaml", 0, &["create request mode B@G on b"]);
    site.expect("apply -f cluster.yaml --dry-run", 0, &[]);
    std::os::unix::fs::symlink("gone", site.directory.path().join("teams/shop")).unwrap();
    site.expect("apply -f cluster.yaml teams --prune", 1, &["failed to read teams/shop"]);
}

#[test]
fn an_update_keeps_what_it_does_not_name() {
    let site = Site::new();
    let a = site.master("a");
    site.expect(
        "updateTopic -t T -r 16 -w 16 -u true -a +message.type=FIFO,+cleanup.policy=DELETE",
        0,
        &[],
    );
    site.expect("updateSubGroup -g G -s false -o true -d true", 0, &[]);
    site.expect(
        "updateTopic -t T -s true -a +message.ttl=60",
        0,
        &["readQueueNums=16", "expire earlier"],
    );
    assert_eq!(site.values("topic", "T", "topicSysFlag"), json!([3]));
    site.expect("updateTopic -t T -a -mesage.ttl", 1, &["mesage.ttl"]);

    // A broker that lacks an object takes the values of the others, also if only it is selected.
    let b = site.master("b");
    site.expect(
        &format!("updateTopic -t T -b {}", b.address),
        0,
        &["message.type=FIFO", "its keys move"],
    );
    site.expect(&format!("updateTopic -t T -b {} -a -message.ttl", a.address), 0, &[]);
    site.expect("updateTopic -t T -a -message.ttl,+cleanup.policy=DELETE", 0, &[]);
    let attributes = json!({"cleanup.policy": "DELETE", "message.type": "FIFO"});
    assert_eq!(site.values("topic", "T", "attributes"), json!([attributes, attributes]));
    site.file(
        "groups.json",
        "// billing\n[{groupName: 'G', retryMaxTimes: 4.0, priorityFactor: 1},]",
    );
    site.expect(
        "updateSubGroupList -f groups.json",
        0,
        &["consumeEnable=false", "no effect: priorityFactor"],
    );
    for (field, value) in [
        ("consumeEnable", json!(false)),
        ("consumeMessageOrderly", json!(true)),
        ("retryMaxTimes", json!(4)),
    ] {
        assert_eq!(site.values("group", "G", field), json!([value, value]), "{field}");
    }
    site.file(
        "topics.json",
        r#"[{"topicName": "T", "perm": 4}, {"topicName": "U", "writeQueueNum": 2}]"#,
    );
    site.expect("updateTopicList -f topics.json", 1, &["did you mean writeQueueNums?"]);
    assert_eq!(site.values("topic", "T", "perm"), json!([6, 6]));
    site.expect(
        "updateSubGroup -g G -p {type:'CUSTOMIZED',customizedRetryPolicy:{nxt:[1]}}",
        2,
        &["did you mean next?"],
    );

    site.file(
        "metadata.json",
        r#"{"topicConfigTable": {/* new */ "U": {"readQueueNum": 2}}}"#,
    );
    site.expect(
        "broker import-metadata -f metadata.json",
        1,
        &["did you mean readQueueNums?"],
    );
    site.expect(
        "updateBrokerConfig -k fileReservedTime -v 1",
        0,
        &["messages are deleted earlier"],
    );
    site.send("T", "a", 0);
    site.expect("updateTopicPerm -t T -p 2", 0, &["1 unconsumed message on a"]);
    let edit = site.json(r#"topic edit -t T --set {"writeQueueNums":8} --dry-run"#);
    assert_eq!(edit["dangers"][0]["kind"], "reorders", "{edit}");
    assert_eq!(site.values("topic", "T", "writeQueueNums"), json!([16, 16]));
    site.expect("topic add -t partial --brokerName a", 0, &[]);
    site.expect(r#"topic add -t partial --set {"perm":4}"#, 1, &["already exists on a"]);
    site.expect("topic add -t partial", 0, &[]);
    site.expect("topic add -t partial", 1, &["already exists"]);
}

#[test]
fn a_team_needs_permissions_only_for_its_own_objects() {
    let site = Site::new();
    let _broker = site.master("a");
    for line in [
        "createUser -u team -p team-secret",
        "createAcl -s User:team -r Topic:team*,Group:team* -a Get,Create -d Allow",
        "createUser -u blind -p blind-secret",
        "createAcl -s User:blind -r Topic:team* -a Create -d Allow",
    ] {
        site.expect(line, 0, &[]);
    }
    let names = (0..40).fold(String::new(), |text, number| format!("{text}  team{number}:\n"));
    site.file("team.yaml", &format!("topics:\n{names}groups:\n{names}"));
    for plan in ["80 to create", "0 to create"] {
        let (code, out, err) = site.run_as("team", "apply -c DefaultCluster -f team.yaml");
        assert!(code == 0 && out.contains(&format!(": {plan}")), "{out}{err}");
    }
    // Only a group that the team may not see has a backlog.
    site.send("team1", "a", 7);
    for line in [
        "updateSubGroup -g other",
        "resetOffsetByTime -g other -t team1 -s 0",
        "resetOffsetByTime -g team1 -t team1 -s -1",
    ] {
        site.expect(line, 0, &[]);
    }
    site.file("team.yaml", "topics: {team1: {queues: 4}}");
    let (code, out, err) = site.run_as("team", "apply -c DefaultCluster -f team.yaml");
    assert!(
        code == 1 && out.contains("groups that this user may not see"),
        "{out}{err}"
    );
    site.file("team.yaml", "topics: {team-ordered: {order: true}}");
    let (code, out, err) = site.run_as("team", "apply -c DefaultCluster -f team.yaml");
    assert!(code == 1 && err.contains("nothing was changed"), "{out}{err}");

    let (code, out, err) = site.run_as("blind", "updateTopic -c DefaultCluster -t team0 -r 9");
    assert!(code == 0 && err.contains("get their defaults"), "{out}{err}");
    assert_eq!(site.values("topic", "team0", "readQueueNums"), json!([9]));
}

#[test]
fn apaches_cluster_takes_a_file_and_its_export_migrates_to_ringmq() {
    const PROVIDERS: &str = "\
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider";
    let (directory, ports, programs) = (
        tempfile::tempdir().unwrap(),
        PortBlock::free(),
        Programs::Apache(apache_jars()),
    );
    let boot = |config: Config, name| config.write(directory.path(), name).using(&programs).boot_within(LIMIT);
    let name_server = boot(Config::name_server(ports), "namesrv");
    let config = Config::broker("old", ports, &directory.path().join("store"))
        .name_servers(&[ports])
        .set("haListenPort", ports.broker + 1)
        .path("authConfigPath", directory.path().join("auth"))
        .lines("brokerClusterName=DefaultCluster\nmappedFileSizeCommitLog=1048576")
        .lines(PROVIDERS);
    let _broker = boot(config, "broker");
    let other = PortBlock::free();
    let config = Config::broker("plain", other, &directory.path().join("plain"))
        .name_servers(&[ports])
        .set("haListenPort", other.broker + 1)
        .lines("brokerClusterName=Plain\nmappedFileSizeCommitLog=1048576");
    let _without_users = boot(config, "plain");
    let apache = Site {
        _name_server: name_server,
        ports,
        directory,
    };
    await_that("the broker is registered", LIMIT, || {
        apache.run("clusterList").1.contains(&ports.broker_address())
    });
    await_that("a broker with the defaults exports", LIMIT, || {
        apache.run("export cluster -c Plain").0 == 0
    });
    let shop = SHOP.replace("message.ttl: 86400", "message.type: NORMAL");
    apache.file("shop.yaml", &shop);
    apache.file("platform.yaml", PLATFORM);
    apache.expect(
        "apply -f shop.yaml platform.yaml",
        1,
        &["does not support quota user:shop:send"],
    );
    apache.expect("apply -f shop.yaml --dry-run", 0, &[]);
    apache.file(
        "shop.yaml",
        &shop
            .replace("'Topic:orders', ", "")
            .replace(", attributes: {message.type: NORMAL}", ""),
    );
    apache.expect("apply -f shop.yaml", 0, &["remove rule", "message.type NORMAL -> none"]);
    apache.expect("apply -f shop.yaml --prune --dry-run", 0, &[]);
    let (code, exported, warnings) = apache.run_as("admin", "export cluster -c DefaultCluster");
    assert_eq!((code, warnings.as_str()), (0, ""));

    let site = Site::new();
    let _master = site.master("new");
    site.file(
        "cluster.yaml",
        &exported.replace("file:passwords/shop", "env:SHOP_PASSWORD"),
    );
    site.expect("apply -f cluster.yaml", 0, &["create user shop"]);
    let migrated = site.json("export cluster -c DefaultCluster");
    assert_eq!(migrated, apache.json("export cluster -c DefaultCluster"));
    assert_eq!(migrated["brokerConfig"], json!({"fileReservedTime": 720}));
    assert_eq!(
        migrated["topics"]["orders"],
        json!({"queues": 2, "attributes": {"message.type": "FIFO"}})
    );
    await_that("the user may send", LIMIT, || {
        site.run_as("shop", "sendMessage -t events -p hello").0 == 0
    });
}

#[test]
fn a_pause_and_an_exclusion_outlast_apply_and_name_the_master_that_they_miss() {
    let site = Site::new();
    let (_a, mut b) = (site.master("a"), site.master("b"));
    site.file("shop.yaml", SHOP);
    site.expect("apply -f shop.yaml", 0, &[]);
    site.expect("group pause -g mistyped", 1, &["does not exist"]);
    let (code, _out, denial) = site.run_as("shop", "group pause -g billing -c DefaultCluster");
    assert!(code == 1 && denial.contains("Update"), "{denial}");
    site.expect("createAcl -s User:shop -r Group:billing -a Sub,Update -d Allow", 0, &[]);
    let (code, out, err) = site.run_as("shop", "group exclude -g billing --client a,b");
    assert!(code == 0 && err.contains("no client with this ID"), "{out}{err}");

    b.process.take().unwrap().stop_cleanly(LIMIT);
    site.expect(
        "group pause -g billing",
        1,
        &["a: group billing is paused", "failed on b"],
    );
    site.start(&mut b);
    let doctor = || site.run("doctor --no-machine").1;
    let found = doctor();
    for text in ["it is paused on a,", "is missing on b", "has another one: a,b"] {
        assert!(found.contains(text), "{text}: {found}");
    }
    site.expect("group pause -g billing", 0, &["a: group", "b: group"]);

    site.file(
        "shop.yaml",
        &SHOP.replace(
            "consumeMessageOrderly: true",
            "consumeMessageOrderly: true, retryMaxTimes: 3",
        ),
    );
    site.expect("apply -f shop.yaml", 0, &["retryMaxTimes 16 -> 3"]);
    let _c = site.master("c");
    site.expect("apply -f shop.yaml --force", 0, &[]);
    site.expect("updateSubGroup -g billing -r 4", 0, &[]);
    let attributes = json!({"consume.excluded": "a%2Cb", "consume.paused": "true"});
    assert_eq!(
        site.values("group", "billing", "attributes"),
        json!([attributes, attributes, attributes])
    );
    assert!(
        !site
            .expect("export cluster", 0, &["are not exported"])
            .contains("consume.")
    );
    site.file(
        "paused.yaml",
        "groups: {billing: {attributes: {consume.paused: false}}}",
    );
    site.expect("apply -f paused.yaml", 1, &["only for incidents"]);

    site.expect("group resume -g billing", 0, &[]);
    site.expect("group include -g billing --all", 0, &[]);
    assert_eq!(site.values("group", "billing", "attributes"), json!([{}, {}, {}]));
    assert!(!doctor().contains("consumer group billing"));
}
