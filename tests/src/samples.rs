//! Reproduces the sample files of RocketMQ's distribution/conf, with the same keys, values and spelling.

/// A sample file with its directory and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    pub folder: &'static str,
    pub name: String,
    pub text: String,
}

fn sample(folder: &'static str, name: &str, lines: &[&str]) -> Sample {
    Sample {
        folder,
        name: name.to_owned(),
        text: lines.iter().map(|line| format!("{line}\n")).collect(),
    }
}

/// One of the seven-key files: `broker-a.properties`, and `broker-a-s.properties` for a slave.
pub fn broker(folder: &'static str, broker_name: &str, role: &str) -> Sample {
    let (suffix, id) = if role == "SLAVE" { ("-s", 1) } else { ("", 0) };
    sample(
        folder,
        &format!("{broker_name}{suffix}.properties"),
        &[
            "brokerClusterName=DefaultCluster",
            &format!("brokerName={broker_name}"),
            &format!("brokerId={id}"),
            "deleteWhen=04",
            "fileReservedTime=48",
            &format!("brokerRole={role}"),
            "flushDiskType=ASYNC_FLUSH",
        ],
    )
}

/// The master samples that run unchanged, each with its slave if the directory has one.
pub fn runnable() -> Vec<(Sample, Option<Sample>)> {
    let mut found = vec![(
        sample(
            ".",
            "broker.conf",
            &[
                "brokerClusterName = DefaultCluster",
                "brokerName = broker-a",
                "brokerId = 0",
                "deleteWhen = 04",
                "fileReservedTime = 48",
                "brokerRole = ASYNC_MASTER",
                "flushDiskType = ASYNC_FLUSH",
            ],
        ),
        None,
    )];
    for name in ["broker-a", "broker-b", "broker-trace"] {
        found.push((broker("2m-noslave", name, "ASYNC_MASTER"), None));
    }
    for (folder, role) in [("2m-2s-async", "ASYNC_MASTER"), ("2m-2s-sync", "SYNC_MASTER")] {
        for name in ["broker-a", "broker-b"] {
            found.push((broker(folder, name, role), Some(broker(folder, name, "SLAVE"))));
        }
    }
    found
}

/// Apache's samples with master election. Each entry has the files of one cluster and their programs, all for one
/// machine.
pub fn electing() -> Vec<(&'static str, Vec<(&'static str, Sample)>)> {
    let peers = "n0-127.0.0.1:9878;n1-127.0.0.1:9868;n2-127.0.0.1:9858";
    let controllers = |folder, name: &str, more: &[&str]| {
        let file = |number: usize| {
            let mut lines: Vec<String> = more.iter().map(|line| (*line).to_owned()).collect();
            if name == "namesrv" {
                lines.push(format!("listenPort = {}", 9876 + 10 * number));
            }
            lines.extend([
                "controllerDLegerGroup = group1".to_owned(),
                format!("controllerDLegerPeers = {peers}"),
                format!("controllerDLegerSelfId = n{number}"),
            ]);
            let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
            sample(folder, &format!("{name}-n{number}.conf"), &lines)
        };
        [0, 1, 2].map(file)
    };
    let one = [
        "enableControllerInNamesrv = true",
        "controllerDLegerGroup = group1",
        "controllerDLegerPeers = n0-127.0.0.1:9878",
        "controllerDLegerSelfId = n0",
    ];
    let mut quick_start = vec![("mqnamesrv", sample("controller/quick-start", "namesrv.conf", &one))];
    quick_start.extend(controlled().map(|broker| ("mqbroker", broker)));
    let plugin = controllers(
        "controller/cluster-3n-namesrv-plugin",
        "namesrv",
        &["enableControllerInNamesrv = true"],
    );
    let mut plugin: Vec<_> = plugin.map(|file| ("mqnamesrv", file)).into();
    plugin.extend(controlled().map(|broker| ("mqbroker", broker)));
    let independent = controllers("controller/cluster-3n-independent", "controller", &[]);
    let mut independent: Vec<_> = independent.map(|file| ("mqcontroller", file)).into();
    independent.push((
        "mqnamesrv",
        sample("controller/cluster-3n-independent", "namesrv.conf", &[]),
    ));
    independent.extend(controlled().map(|broker| ("mqbroker", broker)));
    let mut dledger = vec![("mqnamesrv", sample("dledger", "namesrv.conf", &[]))];
    dledger.extend(dledger_brokers().map(|broker| ("mqbroker", broker)));
    vec![
        ("quick-start", quick_start),
        ("cluster-3n-namesrv-plugin", plugin),
        ("cluster-3n-independent", independent),
        ("dledger", dledger),
    ]
}

/// The two brokers of `controller/quick-start`. The originals list one controller; these list all three.
fn controlled() -> [Sample; 2] {
    [0, 1].map(|number| {
        let store = format!("/tmp/rmqstore/node0{number}");
        let lines = [
            "brokerClusterName = DefaultCluster",
            "brokerName = broker-a",
            "brokerId = -1",
            "brokerRole = SLAVE",
            "deleteWhen = 04",
            "fileReservedTime = 48",
            "enableControllerMode = true",
            "controllerAddr = 127.0.0.1:9878;127.0.0.1:9868;127.0.0.1:9858",
            "namesrvAddr = 127.0.0.1:9876",
            "allAckInSyncStateSet=true",
            &format!("listenPort=309{}1", number + 1),
            &format!("storePathRootDir={store}"),
            &format!("storePathCommitLog={store}/commitlog"),
        ];
        sample("controller/quick-start", &format!("broker-n{number}.conf"), &lines)
    })
}

fn dledger_brokers() -> [Sample; 3] {
    [("n0", 30911), ("n1", 30921), ("n2", 30931)].map(|(id, port)| {
        let store = format!("/tmp/rmqstore/node0{}", &id[1..]);
        let lines = [
            "brokerClusterName = RaftCluster",
            "brokerName=RaftNode00",
            &format!("listenPort={port}"),
            "namesrvAddr=127.0.0.1:9876",
            &format!("storePathRootDir={store}"),
            &format!("storePathCommitLog={store}/commitlog"),
            "enableDLegerCommitLog=true",
            "dLegerGroup=RaftNode00",
            "dLegerPeers=n0-127.0.0.1:40911;n1-127.0.0.1:40912;n2-127.0.0.1:40913",
            &format!("dLegerSelfId={id}"),
            "sendMessageThreadPoolNums=16",
        ];
        sample("dledger", &format!("broker-{id}.conf"), &lines)
    })
}

/// Broker samples for unsupported features, each with the key that the error must name.
pub fn refused() -> Vec<(Sample, &'static str)> {
    let mut found = Vec::new();
    for number in ["1", "2"] {
        let lines = [
            "listenPort=10811",
            "namesrvAddr=127.0.0.1:9876",
            "fetchNamesrvAddrByAddressServer=false",
            "brokerConfigPaths=/conf/broker-a.conf:/conf/broker-b.conf",
        ];
        let name = format!("broker-container{number}.conf");
        found.push((sample("container/2container-2m-2s", &name, &lines), "brokerConfigPaths"));
    }
    found
}
