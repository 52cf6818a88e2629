//! Tests an installation like the archive's, started as Apache's scripts are: variables, system properties and log files.

use crate::{Process, RINGMQ, text};
use std::fs;
use std::io::BufRead as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const PROGRAMS: [&str; 4] = ["mqbroker", "mqnamesrv", "mqcontroller", "mqproxy"];
const CONTAINER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/container");

/// A home directory with the installation in `mq`.
struct Home(TempDir);

impl Home {
    fn new() -> Home {
        let home = Home(tempfile::tempdir().unwrap());
        // These scripts stand in for the executables, which are slow to copy.
        for program in PROGRAMS {
            let built = Path::new(RINGMQ).with_file_name(program);
            home.write(
                &format!("built/{program}"),
                &format!("#!/bin/sh\nexec '{}' \"$@\"\n", built.display()),
            );
        }
        let assemble = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/assemble");
        home.output(&format!("sh '{assemble}' built mq {}", PROGRAMS.join(" ")), 0);
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, contents: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), contents).unwrap();
    }

    /// Writes `b.conf` and the default `rmq-proxy.json`, with private ports.
    fn configure(&self, lines: &str) {
        let address = loopback::private_address();
        let (ip, port) = (address.ip(), address.port());
        let ports = format!(
            "brokerIP1={ip}\nbindAddress={ip}\nlistenPort={port}\nnamesrvAddr={ip}:{}",
            port + 2
        );
        self.write(
            "b.conf",
            &format!("{ports}\ncores=1\nmappedFileSizeCommitLog=16777216\n{lines}\n"),
        );
        let proxy = format!(
            "{{bindAddress: '{ip}', grpcServerPort: {}, remotingListenPort: 0}}",
            port + 3
        );
        self.write("mq/conf/rmq-proxy.json", &proxy);
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        let path = format!("{}:/usr/bin:/bin", self.path("mq/bin").display());
        command.args(["-c", script]).current_dir(self.0.path());
        command.env_clear().env("HOME", self.0.path()).env("PATH", path);
        command
    }

    /// Runs a script, and returns both its streams with `~` for this directory.
    #[track_caller]
    fn output(&self, script: &str, code: i32) -> String {
        let ended = self.shell(script).output().unwrap();
        let output = [text(&ended.stdout), text(&ended.stderr)].concat();
        assert_eq!(ended.status.code(), Some(code), "{script}: {output}");
        output.replace(self.0.path().to_str().unwrap(), "~")
    }

    #[track_caller]
    fn prints(&self, script: &str, code: i32, parts: &[&str]) {
        let output = self.output(script, code);
        for part in parts {
            assert!(output.contains(part), "{script}: no {part} in {output}");
        }
    }

    /// Runs a server until it prints `awaited`, and returns its entry in the process list.
    #[track_caller]
    fn boot(&self, command: &str, awaited: &str) -> String {
        let mut server = Process(
            self.shell(&format!("exec env {command}"))
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        );
        let (first, rest) = server.first_line();
        let listed = fs::read_to_string(format!("/proc/{}/cmdline", server.0.id())).unwrap();
        assert_eq!(server.signal_and_wait("-TERM"), Some(0));
        assert!(
            first.contains(awaited) || rest.lines().any(|line| line.unwrap().contains(awaited)),
            "{command}"
        );
        listed
    }
}

#[test]
fn the_installation_is_the_default_home() {
    let home = Home::new();
    home.prints("ln -s mq/bin/mqbroker link && ./link -m", 0, &["rocketmqHome=~/mq\n"]);
    home.prints("ROCKETMQ_HOME=/other mqbroker -m", 0, &["rocketmqHome=/other\n"]);
    home.write("mq/conf/rmq-proxy.json", "{authorizationEnabled: true}");
    home.prints(
        "cd mq/bin && sh mqproxy -n 127.0.0.1:1",
        255,
        &["authenticationEnabled"],
    );
}

#[test]
fn bash_finds_the_scripts_in_the_path() {
    let home = Home::new();
    home.prints("bash mqbroker -m", 0, &["rocketmqHome=~/mq\n"]);
    home.prints(
        "bash runserver.sh org.apache.rocketmq.namesrv.NamesrvStartup -p",
        0,
        &["listenPort=9876"],
    );
}

#[test]
fn a_launcher_accepts_the_command_line_of_java() {
    let home = Home::new();
    home.prints("runserver.sh -version", 0, &["no JVM"]);
    let options = "-server -cp '.:lib/*' --add-opens java.base/java.lang=ALL-UNNAMED -Duser.home=/data";
    let command = format!("runserver.sh {options} org.apache.rocketmq.broker.BrokerStartup -p");
    home.prints(&command, 0, &["RootDir=/data/store\n"]);
}

#[test]
fn the_property_that_enforces_tls_also_enables_it_for_outgoing_connections() {
    let home = Home::new();
    for program in ["mqbroker", "mqnamesrv"] {
        for (more, expected) in [("", "useTLS=true\n"), ("-Dtls.enable=false", "useTLS=false\n")] {
            home.prints(
                &format!("JAVA_OPT='-Dtls.server.mode=enforcing {more}' {program} -p"),
                0,
                &[expected],
            );
        }
    }
}

#[test]
fn a_misspelled_key_stops_the_start_only_if_its_value_would_matter() {
    let home = Home::new();
    for (rest, code) in [
        ("true", 0),
        ("false", 253),
        ("true\nautoCreateSubscriptionGroup=false", 253),
    ] {
        home.write("typo.conf", &format!("autoCreateSubscriptionGroupEnable={rest}"));
        home.output("mqbroker -c typo.conf -p", code);
    }
}

#[test]
fn without_the_home_variable_data_is_in_the_home_of_the_account() {
    let home = Home::new();
    let account = home.output("unset HOME; bash -c 'echo ~'", 0);
    for (program, path) in [("mqbroker", "store"), ("mqnamesrv", "namesrv/kvConfig.json")] {
        let expected = std::path::Path::new(account.trim()).join(path);
        home.prints(
            &format!("env -u HOME {program} -p"),
            0,
            &[&format!("={}\n", expected.display())],
        );
    }
}

#[test]
fn acl_files_beside_the_configuration_are_found_if_the_home_has_none() {
    let home = Home::new();
    home.configure("aclEnable=true");
    home.prints("mqbroker -c b.conf --check", 253, &["~/mq/conf/plain_acl.yml"]);
    home.write("plain_acl.yml", "accounts:\n- accessKey: a\n  secretKey: b\n");
    home.output("mqbroker -c b.conf --check", 0);
    home.write("mq/conf/plain_acl.yml", "accounts: 1");
    home.prints("mqbroker -c b.conf --check", 253, &["~/mq/conf/plain_acl.yml"]);
}

#[test]
fn every_sample_loads_and_leaves_the_name_servers_to_the_environment() {
    let home = Home::new();
    for kind in ["broker", "namesrv", "controller"] {
        let script = format!("find mq/conf -type f -name '{kind}*' | xargs -n 1 mq{kind} -m -c");
        home.output(&script, 0);
    }
    home.prints(
        "NAMESRV_ADDR=a:1 mqbroker -m -c mq/conf/broker.conf",
        0,
        &["namesrvAddr=a:1\n"],
    );
}

#[test]
fn system_properties_come_from_variables_and_edited_scripts() {
    let home = Home::new();
    let options = "JAVA_OPT='-Duser.home=/a -Dtls.server.mode=enforcing -Drocketmq.broker.diskSpaceWarningLevelRatio=0.98' \
                   JAVA_OPT_EXT='-Xmx1g -Duser.home=/b -Drocketmq.namesrv.addr=b:1' NAMESRV_ADDR=a:1";
    let expected = [
        "RootDir=/b/store\n",
        "mode=enforcing\n",
        "namesrvAddr=b:1\n",
        "LevelRatio=98\n",
    ];
    home.prints(&format!("{options} mqbroker -p"), 0, &expected);
    home.prints(
        &format!("{options} mqnamesrv start -p"),
        0,
        &["=/b/namesrv/kvConfig.json\n", "mode=enforcing\n"],
    );
    home.prints(&format!("{options} mqcontroller -p"), 0, &["=/b/controller\n"]);
    home.prints(
        "JAVA_OPT=-Dtls.server.keyPath=/no.key mqbroker -p",
        253,
        &["/no.key cannot be read"],
    );
    home.prints(
        "runbroker.sh -Duser.home=/c org.apache.rocketmq.broker.BrokerStartup -p",
        0,
        &["RootDir=/c/store\n"],
    );
    let edited = "JAVA_OPT=\"$JAVA_OPT -Xmx$HEAP -Duser.home=${BASE_DIR}/d\"\n#JAVA_OPT=-Duser.home=/e\nexit 1\n";
    home.write("mq/bin/runbroker.sh", edited);
    home.prints("mqbroker -p", 0, &["RootDir=~/mq/d/store\n"]);
    home.write("mq/bin/runbroker.sh", "JAVA_OPT=-Duser.home=$UNSET/d");
    home.prints("mqbroker -p", 253, &["failed to expand"]);
}

#[test]
fn a_property_in_an_edited_script_applies_or_stops_the_start() {
    let home = Home::new();
    for script in [
        r#"JAVA_OPT="${JAVA_OPT} -Duser.home="/data"""#,
        "# comment \\\nJAVA_OPT=\"${JAVA_OPT} -server \\\n -Xmx1g \\\n -Duser.home='/data'\"",
        r#"JAVA_OPT+=" -Duser.home=/data";export JAVA_OPT"#,
        "$JAVA ${JAVA_OPT} -Duser.home=/data $@ # -Duser.home=/old",
    ] {
        home.write("mq/bin/runbroker.sh", script);
        home.prints("mqbroker -p", 0, &["RootDir=/data/store\n"]);
    }
    home.prints("ROCKETMQ_HOME=$HOME mqbroker -p", 0, &["RootDir=/data/store\n"]);
    for (script, named) in [
        ("TLS=-Dtls.server.mode=enforcing", "TLS=-Dtls"),
        ("JAVA_OPTS=-Duser.home=/unused", "JAVA_OPTS="),
        ("DATA=/data\nJAVA_OPT=-Duser.home=${DATA:-/tmp}", "sets DATA"),
        ("export BASE_DIR=/data\nJAVA_OPT=-Duser.home=$BASE_DIR", "sets BASE_DIR"),
        ("JAVA_OPT=${JAVA_OPT:--Duser.home=/data}", "-Duser.home"),
        ("NS=a\nexport NAMESRV_ADDR=$NS:1", "$NS:1"),
    ] {
        home.write("mq/bin/runbroker.sh", script);
        home.prints("mqbroker -p", 253, &["runbroker.sh", named]);
    }
    home.prints("NS=b mqbroker -p", 0, &["namesrvAddr=b:1\n"]);
    home.prints(
        "ln -sf gone mq/bin/runbroker.sh && mqbroker -p",
        253,
        &["failed to read"],
    );
}

#[test]
fn arguments_are_accepted_as_by_apaches_scripts() {
    let home = Home::new();
    home.write("b.conf", "namesrvAddr=a:1");
    home.write("my b.conf", "namesrvAddr=a:1");
    for arguments in [
        "'-c b.conf'",
        "-c 'my b.conf'",
        "'--configFile=my b.conf'",
        "-c '' -n a:1",
        "'-n a:1 -c'",
        "-n a:1 -n b:2",
        "-c missing.conf -c b.conf",
    ] {
        home.prints(&format!("mqbroker -m {arguments}"), 0, &["namesrvAddr=a:1\n"]);
    }
    home.write("built/mqadmin", "#!/bin/sh\nprintf '[%s]' \"$@\"");
    home.prints(
        "install built/mqadmin mq/lib/ringmq && cp mq/bin/mqbroker mq/bin/mqadmin && mqadmin 'sendMessage -t T' -p 'a b'",
        0,
        &["[sendMessage][-t][T][-p][a b]"],
    );
}

#[test]
fn the_proxy_skips_its_file_only_if_there_is_none() {
    let home = Home::new();
    // Without name servers, a proxy that skips the file fails for that reason.
    home.write("mq/conf/rmq-proxy.json", "{authorizationEnabled: true}");
    for (script, error) in [
        (
            "runserver.sh org.apache.rocketmq.proxy.ProxyStartup",
            "authenticationEnabled",
        ),
        ("ROCKETMQ_HOME=$HOME mqproxy", "authenticationEnabled"),
        ("ROCKETMQ_HOME=gone mqproxy", "ROCKETMQ_HOME=gone is not a directory"),
        ("RMQ_PROXY_HOME=mq/bin/os.sh mqproxy", "is not a directory"),
        (
            "ln -sf gone mq/conf/rmq-proxy.json && mqproxy",
            "rmq-proxy.json is a dangling link",
        ),
        ("rm mq/conf/rmq-proxy.json && mqproxy", "no name server is configured"),
        (
            "rm -r mq/conf && ln -s gone mq/conf && mqproxy",
            "conf is a dangling link",
        ),
    ] {
        home.prints(script, 255, &[error]);
    }
    // Root ignores permissions unless it drops its capabilities.
    let script =
        "rm mq/conf && mkdir -m 600 mq/conf; [ $(id -u) != 0 ] || set -- setpriv --bounding-set=-all; \"$@\" mqproxy";
    home.prints(script, 255, &["rmq-proxy.json: Permission denied"]);
}

#[test]
fn unreachable_acl_and_tls_files_are_errors() {
    let home = Home::new();
    home.configure("aclEnable=true");
    home.write("plain_acl.yml", "accounts:\n- accessKey: a\n  secretKey: b\n");
    home.prints(
        "ROCKETMQ_HOME=gone mqbroker -c b.conf --check",
        253,
        &["gone/conf/plain_acl.yml"],
    );
    for name in ["plain_acl.yml", "acl"] {
        let script = format!("ln -s gone mq/conf/{name} && mqbroker -c b.conf --check");
        home.prints(&script, 253, &[&format!("{name} is a dangling link")]);
    }
    home.prints(
        "ln -s gone tls && JAVA_OPT=-Dtls.config.file=tls mqbroker -p",
        255,
        &["tls is a dangling link"],
    );
}

#[test]
fn the_proxy_takes_an_address_server_from_a_property_and_logs_its_configuration() {
    let home = Home::new();
    home.configure("");
    let domain = loopback::private_address();
    home.boot(
        &format!("JAVA_OPT=-Drocketmq.namesrv.domain={domain} mqproxy"),
        "boot success",
    );
    home.prints(
        "cat logs/rocketmqlogs/proxy.log",
        0,
        &["~/mq/conf/rmq-proxy.json", "authentication=false"],
    );
}

#[test]
fn the_entrypoint_passes_both_mounted_files() {
    let home = Home::new();
    for program in PROGRAMS {
        home.write(&format!("mq/bin/{program}"), "#!/bin/sh\necho \"$@\"");
    }
    home.write("conf/broker.conf", "");
    home.write("own.json", "{brokerConfigPath: 'b.conf'}");
    home.output("ln -s gone conf/rmq-proxy.json", 0);
    let entrypoint = format!("RINGMQ_FALLBACK_HOME=$HOME sh '{CONTAINER}/entrypoint'");
    for (arguments, expected) in [
        ("broker", "-c ~/conf/broker.conf"),
        (
            "broker --enable-proxy",
            "-c ~/conf/broker.conf -pc ~/conf/rmq-proxy.json --enable-proxy",
        ),
        (
            "broker '--enable-proxy -c b'",
            "-pc ~/conf/rmq-proxy.json --enable-proxy -c b",
        ),
        (
            "proxy -pm local",
            "-bc ~/conf/broker.conf -pc ~/conf/rmq-proxy.json -pm local",
        ),
        ("proxy -pc own.json", "-pc own.json"),
    ] {
        assert_eq!(home.output(&format!("{entrypoint} {arguments}"), 0).trim(), expected);
    }
    home.prints(
        &format!("NODE_ROLE=namesrv {entrypoint}"),
        2,
        &["use nameserver, broker"],
    );
}

#[test]
fn jps_lists_a_broker_with_an_embedded_proxy_as_a_proxy() {
    let processes = "pgrep() { echo 1 /lib/mqbroker -c b; echo 2 /lib/mqbroker --enable-proxy; }";
    let listed = Home::new().output(&format!("{processes}; . '{CONTAINER}/jps'"), 0);
    assert_eq!(listed, "1 BrokerStartup\n2 ProxyStartup\n");
}

#[test]
fn existing_data_is_not_left_behind() {
    let home = Home::new();
    home.write("c.conf", "controllerDLegerSelfId=n0");
    for (program, file, key) in [
        ("mqbroker", "store/store.json", "storePathRootDir=~/"),
        ("mqnamesrv", "namesrv/kvConfig.json", "kvConfigPath=~/"),
        ("mqcontroller -c c.conf", "controller/n0/log", "controllerStorePath=~/"),
    ] {
        let (directory, _rest) = file.split_once('/').unwrap();
        let moved = format!("JAVA_OPT_EXT=-Duser.home=$HOME/volume {program} -p");
        home.write(file, "");
        home.prints(&moved, 0, &[&format!("{key}{directory}")]);
        home.output(&format!("JAVA_OPT_EXT=-Duser.home=$HOME/mq/.. {program} -p"), 0);
        home.write(&format!("volume/{file}"), "");
        home.prints(&moved, 253, &["found data both under HOME"]);
        fs::remove_dir_all(home.path(directory)).unwrap();
        home.prints(
            &format!("ln -s unmounted {directory} && {moved}"),
            255,
            &["dangling link"],
        );
        fs::remove_file(home.path(directory)).unwrap();
        home.prints(&moved, 0, &[&format!("{key}volume/{directory}")]);
    }
}

#[test]
fn a_path_with_stray_text_is_used_only_if_it_exists() {
    let home = Home::new();
    for (key, path) in [
        ("storePathCommitLog", "log # fast"),
        ("storePathCommitLog", "\"log\""),
        ("storePathRootDir", "'root'"),
    ] {
        home.configure(&format!("{key}={path}"));
        home.prints("mqbroker -c b.conf --check", 253, &[key, "trailing comment"]);
        fs::create_dir(home.path(path)).unwrap();
        home.prints("mqbroker -c b.conf --check", 0, &["exists and stays in use"]);
    }
    home.write("n.conf", "kvConfigPath=\"/kv.json\"");
    home.prints("mqnamesrv -c n.conf -p", 253, &["has quotes"]);
}

#[test]
fn readiness_shows_in_the_output_the_log_files_and_the_process_list() {
    let home = Home::new();
    home.configure("");
    home.output("mkdir -p disk store/index store/abort", 0);
    home.boot("mqbroker -c b.conf", "boot success");
    // The link would stop the first start. An existing store gets a warning.
    home.output("rm -r logs && ln -s ../disk store/commitlog", 0);
    let started = "rocketmq-proxy startup successfully";
    let listed = home.boot("mqbroker -c b.conf --enable-proxy", started);
    assert!(listed.contains("ProxyStartup"), "{listed}");
    for log in ["broker", "proxy"] {
        let parts = [
            "] boot success",
            started,
            "~/store/commitlog is not used",
            "stopping the broker",
        ];
        home.prints(&format!("cat logs/rocketmqlogs/{log}.log"), 0, &parts);
    }
    home.boot("JAVA_OPT=-Duser.home=volume mqbroker -c b.conf", "boot success");
    home.prints(
        "cat volume/logs/rocketmqlogs/broker.log",
        0,
        &["keeping the existing data in ~/store"],
    );
    home.output("rm -r logs && touch logs", 0);
    home.boot("mqproxy -n 127.0.0.1:1 2>errors", started);
    home.prints("grep -c 'failed to write the log file' errors", 0, &["1\n"]);
}

#[test]
fn a_commitlog_volume_that_would_stay_empty_stops_the_first_start() {
    let folder = tempfile::tempdir().unwrap();
    let [store, volume, file] = ["store", "volume", "broker.conf"].map(|name| crate::path(&folder, name));
    std::fs::create_dir(&store).unwrap();
    std::fs::create_dir(&volume).unwrap();
    std::os::unix::fs::symlink(volume, format!("{store}/commitlog")).unwrap();
    let keys = format!("brokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nlistenPort=22385\nstorePathRootDir={store}\n");
    std::fs::write(&file, keys).unwrap();
    let checked = crate::run(&["check", &file]);
    assert!(
        crate::text(&checked.stdout).contains("commitlog is not used"),
        "{checked:?}"
    );
    assert_eq!(checked.status.code(), Some(253));
}
