//! Tests of the preflight checks.

use super::*;
use crate::{Machine, Sources};
use protocol::body::route::{BrokerData, ClusterInfo};
use runtime::file::DiskSpace;
use runtime::probe::{IoPath, Refusal};

fn config(text: &str) -> BrokerConfig {
    let machine = Machine {
        cpus: 2,
        host_name: "host".to_owned(),
        home: PathBuf::from("/home/mq"),
        address: Some(IpAddr::from([192, 0, 2, 10])),
        namesrv_addr: None,
        rocketmq_home: None,
    };
    let file = Some((Path::new("b.conf"), text.as_bytes()));
    BrokerConfig::load(&Sources {
        file,
        options: &[],
        machine: &machine,
    })
    .unwrap()
    .0
}

fn good(config: &BrokerConfig) -> Facts {
    Facts {
        ports: vec![
            ("listenPort", config.listen_port, Ok(())),
            ("listenPort", config.vip_port(), Ok(())),
        ],
        directories: vec![(
            "storePathRootDir",
            config.store_path_root_dir.clone(),
            DirectoryState::Usable,
        )],
        host: Host {
            cpus: 1,
            memory: 16 << 30,
            open_files: 655_350,
            volume: Some(DiskSpace {
                total: 1 << 40,
                available: 1 << 39,
            }),
        },
        store: Ok(None),
        advertised: Advertised::Own(IpAddr::from([192, 0, 2, 10]), Some("eth0".to_owned())),
        accounts: None,
        in_container: false,
        environment: Environment {
            io: Some(IoPath::Ring),
            kernel: "6.1.0".to_owned(),
            open_files: 655_350,
            now_ms: 1_800_000_000_000,
            newest_change_ms: Some(1_800_000_030_000),
            name_servers: Vec::new(),
        },
    }
}

/// Applies `spoil` to a healthy host and checks the severity and text of the only finding.
#[track_caller]
fn finds(text: &str, spoil: impl FnOnce(&mut Facts), severity: Severity, words: &[&str]) {
    let config = config(text);
    let mut facts = good(&config);
    spoil(&mut facts);
    let found = evaluate(&config, &facts);
    assert_eq!(found.len(), 1, "{found:#?}");
    assert_eq!(found[0].severity, severity, "{found:#?}");
    for word in words {
        assert!(
            found[0].text.contains(word),
            "{:?} does not contain {word:?}",
            found[0].text
        );
    }
}

#[test]
fn a_good_machine_has_no_findings() {
    let config = config("");
    assert_eq!(evaluate(&config, &good(&config)), []);
}

#[test]
fn a_port_in_use_is_named_with_its_line() {
    let in_use = |place: usize| move |facts: &mut Facts| facts.ports[place].2 = Err(io::ErrorKind::AddrInUse.into());
    finds(
        "\nlistenPort=10921",
        in_use(0),
        Severity::Stop,
        &["listenPort=10921 in b.conf line 2 is in use", "fix: "],
    );
    finds(
        "",
        in_use(1),
        Severity::Stop,
        &["listenPort=10911 (the default)", "listenPort - 2 = 10909"],
    );
    let refused = |facts: &mut Facts| facts.ports[0].2 = Err(io::ErrorKind::PermissionDenied.into());
    finds("listenPort=80", refused, Severity::Stop, &["reserved"]);
    let elsewhere = |facts: &mut Facts| {
        for port in &mut facts.ports {
            port.2 = Err(io::ErrorKind::AddrNotAvailable.into());
        }
    };
    finds(
        "bindAddress=192.0.2.9",
        elsewhere,
        Severity::Stop,
        &["bindAddress=192.0.2.9 in b.conf line 1 is not an address of this host"],
    );
}

#[test]
fn a_directory_that_cannot_be_used_is_named() {
    let path = PathBuf::from("/data/a");
    let is = |state: DirectoryState| move |facts: &mut Facts| facts.directories[0].2 = state;
    finds(
        "storePathRootDir=/data/a",
        is(DirectoryState::NotADirectory(path.clone())),
        Severity::Stop,
        &["line 1", "/data/a is not a directory"],
    );
    let refused = DirectoryState::Refused(path, io::ErrorKind::PermissionDenied.into());
    finds(
        "storePathRootDir=/data/a",
        is(refused),
        Severity::Stop,
        &["permission denied", "chown"],
    );
    finds(
        "storePathRootDir=/mnt/disk/mq/a",
        is(DirectoryState::Missing("/mnt".into())),
        Severity::Warning,
        &["below /mnt", "mounted"],
    );
    let config = config("storePathRootDir=/mnt/disk/mq/a");
    let mut facts = good(&config);
    facts.directories[0].2 = DirectoryState::Missing("/mnt/disk".into());
    assert_eq!(evaluate(&config, &facts), []);
}

#[test]
fn only_a_new_store_needs_space_for_two_segments() {
    let small = |facts: &mut Facts| {
        facts.host.volume = Some(DiskSpace {
            total: 4 << 30,
            available: 1 << 30,
        })
    };
    let explicit = "mappedFileSizeCommitLog=1073741824";
    finds(
        explicit,
        small,
        Severity::Stop,
        &["1073741824 bytes free", "2147483648"],
    );
    let mut facts = good(&config(""));
    small(&mut facts);
    assert_eq!(evaluate(&config(""), &facts), [], "default segments shrink to fit");
    let config = config(explicit);
    facts.store = Ok(Some(StoreShape {
        shards: 1,
        segment_size: 1 << 30,
    }));
    assert_eq!(evaluate(&config, &facts), []);
    let full = |facts: &mut Facts| {
        facts.host.volume = Some(DiskSpace {
            total: 1 << 40,
            available: 1 << 35,
        })
    };
    finds(
        "",
        full,
        Severity::Warning,
        &["97% full", "diskSpaceWarningLevelRatio=90"],
    );
}

#[test]
fn an_unsupported_kernel_is_reported() {
    let old = |facts: &mut Facts| facts.environment.kernel = "3.10.0-1160.el7.x86_64".to_owned();
    finds("", old, Severity::Warning, &["kernel 3.10.0", "Linux 4.18 or later"]);
}

#[test]
fn an_address_that_clients_cannot_use_is_reported() {
    let ip = |text: &str| text.parse::<IpAddr>().unwrap();
    let is = |advertised: Advertised| move |facts: &mut Facts| facts.advertised = advertised;
    finds(
        "brokerIP1=203.0.113.9",
        is(Advertised::Foreign(ip("203.0.113.9"))),
        Severity::Warning,
        &["brokerIP1=203.0.113.9 in b.conf line 1 is not an address of this host"],
    );
    finds(
        "brokerIP1=mq.example",
        is(Advertised::Foreign(ip("203.0.113.9"))),
        Severity::Warning,
        &["(203.0.113.9) is not an address"],
    );
    finds(
        "brokerIP1=mq.example",
        is(Advertised::Unknown("no such name".to_owned())),
        Severity::Warning,
        &["cannot be resolved: no such name"],
    );
    finds(
        "brokerIP1=127.0.0.1",
        is(Advertised::Own(ip("127.0.0.1"), None)),
        Severity::Warning,
        &["is a loopback address"],
    );
    finds(
        "brokerIP1=172.17.0.1",
        is(Advertised::Own(ip("172.17.0.1"), Some("docker0".to_owned()))),
        Severity::Warning,
        &["docker0, a local container bridge"],
    );
    let contained = |facts: &mut Facts| facts.in_container = true;
    finds("", contained, Severity::Warning, &["address of this container"]);
    let config = config("brokerIP1=192.0.2.10");
    let mut facts = good(&config);
    facts.in_container = true;
    assert_eq!(evaluate(&config, &facts), [], "an explicit address is trusted");
}

#[test]
fn kernel_limits_are_reported_with_cause_and_fix() {
    let refused = |refusal: Refusal| move |facts: &mut Facts| facts.environment.io = Some(IoPath::Blocking(refusal));
    finds(
        "",
        refused(Refusal::Memlock(65_536)),
        Severity::Warning,
        &[
            "ioPath=auto (the default) falls back to blocking threads: RLIMIT_MEMLOCK of 65536 bytes",
            "fix: LimitMEMLOCK=infinity",
        ],
    );
    finds(
        "\nioPath=io_uring",
        refused(Refusal::Sysctl("2".to_owned())),
        Severity::Stop,
        &[
            "ioPath=io_uring in b.conf line 2 is not available",
            "fix: sysctl -w kernel.io_uring_disabled=0",
        ],
    );
    let few = |facts: &mut Facts| facts.environment.open_files = 1024;
    finds(
        "",
        few,
        Severity::Warning,
        &["RLIMIT_NOFILE=1024", "fix: set LimitNOFILE="],
    );
}

#[test]
fn an_implausible_clock_is_reported() {
    let past = |facts: &mut Facts| {
        facts.environment.now_ms = 0;
        facts.environment.newest_change_ms = None;
    };
    finds(
        "",
        past,
        Severity::Warning,
        &["20454 days before 2026", "fix: set the clock"],
    );
    let set_back = |facts: &mut Facts| facts.environment.newest_change_ms = Some(1_800_003_600_000);
    finds(
        "storePathRootDir=/data/a",
        set_back,
        Severity::Warning,
        &[
            "storePathRootDir=/data/a in b.conf line 1 was modified 3600 s in the future",
            "fix: set the clock",
        ],
    );
}

/// The response of a name server with one registered broker.
fn registered(name: &str, id: i64, address: &str) -> NameServerState {
    let mut group = BrokerData::default();
    group.broker_addrs.insert(id, address.to_owned());
    let mut known = ClusterInfo::default();
    known.broker_addr_table.insert(name.to_owned(), group);
    NameServerState::Responded(known)
}

#[test]
fn bad_name_servers_and_conflicting_registrations_are_reported() {
    let responds = |state: NameServerState| {
        move |facts: &mut Facts| facts.environment.name_servers = vec![("192.0.2.1:9876".to_owned(), state)]
    };
    let text = "brokerName=broker-a\nnamesrvAddr=192.0.2.1:9876";
    for (state, word) in [
        (
            NameServerState::Unreachable("connection refused".to_owned()),
            "is unreachable (connection refused)",
        ),
        (
            NameServerState::InvalidResponse("code 3".to_owned()),
            "is not a name server (code 3)",
        ),
    ] {
        let words = [
            "namesrvAddr=192.0.2.1:9876 in b.conf line 2 contains 192.0.2.1:9876",
            word,
        ];
        finds(text, responds(state), Severity::Warning, &words);
    }
    finds(
        text,
        responds(registered("broker-a", 0, "192.0.2.7:10911")),
        Severity::Warning,
        &[
            "brokerName=broker-a in b.conf line 1 with brokerId=0 is already registered as 192.0.2.7:10911",
            "this broker (192.0.2.10:10911)",
        ],
    );
    let slave = format!("{text}\nbrokerId=1\nbrokerRole=SLAVE");
    finds(
        &slave,
        responds(registered("broker-b", 0, "192.0.2.7:10911")),
        Severity::Warning,
        &["has no master registered"],
    );
    let synchronous = format!("{text}\nbrokerRole=SYNC_MASTER");
    finds(
        &synchronous,
        responds(registered("broker-a", 0, "192.0.2.10:10911")),
        Severity::Warning,
        &["has no slave registered", "inSyncReplicas=1"],
    );
    let alone = format!("{synchronous}\ninSyncReplicas=1");
    for (text, state) in [
        (text, registered("broker-a", 0, "192.0.2.10:10911")),
        (&alone, registered("broker-a", 0, "192.0.2.10:10911")),
        (&synchronous, registered("broker-a", 1, "192.0.2.7:10911")),
        (&slave, registered("broker-a", 0, "192.0.2.7:1")),
    ] {
        let config = config(text);
        let mut facts = good(&config);
        responds(state)(&mut facts);
        assert_eq!(evaluate(&config, &facts), []);
    }
}

#[test]
fn a_host_name_is_advertised_as_is_and_resolved_for_message_ids() {
    let mut named = config("brokerIP1=localhost");
    assert_eq!(resolve_name(&mut named).unwrap().severity, Severity::Notice);
    let settings = |config: &BrokerConfig| crate::settings::Settings::new(config.clone()).unwrap();
    let before = settings(&named);
    assert_eq!(
        (before.broker_address.as_str(), before.ha_address.as_str()),
        ("localhost:10911", "localhost:10912")
    );
    assert_eq!(before.store_host, "127.0.0.1:10911".parse().unwrap());
    // A runtime update keeps the address resolved at startup.
    let changed = named.update("traceOn=false").unwrap().config;
    assert_eq!(settings(&changed).store_host, before.store_host);
    assert_eq!(resolve_name(&mut config("brokerIP1=192.0.2.9")), None);
}

#[test]
fn a_listener_on_this_machine_is_found() {
    let folder = std::env::temp_dir().join(format!("preflight-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let address = loopback::private_address();
    let ip = address.ip();
    let text = |port: u16| {
        format!(
            "brokerIP1={ip}\nbindAddress={ip}\nlistenPort={port}\nstorePathRootDir={}/store",
            folder.display()
        )
    };
    let io = runtime::probe::IoPath::Blocking(runtime::probe::Refusal::Configured);
    let _listener = std::net::TcpListener::bind(address).unwrap();
    // The listener occupies listenPort - 2.
    let config = config(&text(address.port() + 2));
    let found = runtime::core::run_here(&io, check(&config, Duration::ZERO)).unwrap();
    let stops: Vec<_> = found
        .iter()
        .filter(|finding| finding.severity == Severity::Stop)
        .collect();
    assert_eq!(stops.len(), 1, "{found:#?}");
    assert!(stops[0].text.contains("listenPort - 2"), "{stops:?}");
    assert!(!folder.join("store").exists(), "the check must not create anything");
    std::fs::remove_dir_all(&folder).unwrap();
}
