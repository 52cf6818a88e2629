//! Starts Apache's servers from their jars, to validate the tests against the reference implementation.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory of jars, if the tests run against Apache instead of RingMQ.
pub(super) fn jars() -> Option<PathBuf> {
    std::env::var_os("RINGMQ_TEST_APACHE_LIB").map(PathBuf::from)
}

/// The directory of jars for tests that run Apache's servers beside ours.
pub fn apache_jars() -> PathBuf {
    let download = || super::build_maven("Apache's jars", "tests/apache/migration", "apache", "apache.jar").join("lib");
    std::env::var_os("RINGMQ_APACHE_LIB").map_or_else(download, PathBuf::from)
}

/// Apache's name server or broker; takes the arguments of `mqnamesrv` and `mqbroker`.
pub(super) fn server(jars: &Path, name: &str, home: &Path) -> Command {
    let class = match name {
        "mqnamesrv" => "org.apache.rocketmq.namesrv.NamesrvStartup",
        "mqbroker" => "org.apache.rocketmq.broker.BrokerStartup",
        other => panic!("{other} is not a server of Apache's"),
    };
    let mut command = Command::new("java");
    command
        .env("ROCKETMQ_HOME", home)
        .args(["-Xms512m", "-Xmx1g", "-XX:MaxDirectMemorySize=2g"])
        .arg(format!("-Duser.home={}", home.display()))
        .arg("-cp")
        .arg(format!("{}/*", jars.display()))
        .arg(class);
    command
}
