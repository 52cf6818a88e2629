//! Finds volumes and stores below storePathRootDir that the broker would not use.

use super::{Facts, about};
use crate::{BrokerConfig, Finding, Severity};
use engine::store_files::STORE_JSON;
use runtime::{file, machine};
use std::path::{Path, PathBuf};

pub(super) async fn check(config: &BrokerConfig, facts: &Facts) -> impl Iterator<Item = Finding> {
    // An existing store must keep opening.
    let severity = match facts.store {
        Ok(None) => Severity::Stop,
        _ => Severity::Warning,
    };
    let volume = commitlog_volume(config, severity).await;
    volume.into_iter().chain(store_of_up(config, severity).await)
}

/// RocketMQ's default commitlog directory is often a separate volume. Here the default is inside each shard's directory,
/// so a container would lose its messages when it is replaced.
async fn commitlog_volume(config: &BrokerConfig, severity: Severity) -> Option<Finding> {
    if config.commitlog_directory().is_some() {
        return None;
    }
    let volume = config.store_path_root_dir.join("commitlog");
    let severity = if machine::is_link_or_mount(&volume) {
        severity
    } else if has_commitlog_mount(&config.store_path_root_dir).await {
        // The store is on the same disk, as when a container mounts both directories.
        Severity::Warning
    } else {
        return None;
    };
    let volume = volume.display();
    let what = format_args!("will hold the messages itself: the link or mount at {volume} is not used");
    let fix = format_args!(
        "mount or link this whole directory instead; for a separate disk, create the store with \
         storePathCommitLog={volume}/data"
    );
    Some(about(config, severity, "storePathRootDir", what, fix))
}

/// Only the mount table shows a bind mount within one file system.
async fn has_commitlog_mount(root: &Path) -> bool {
    file::read(Path::new("/proc/self/mountinfo")).await.is_ok_and(|table| {
        String::from_utf8_lossy(&table)
            .lines()
            .filter_map(|line| line.split(' ').nth(4)?.strip_suffix("/commitlog"))
            .any(|parent| machine::is_same_file(&unescape(parent), root))
    })
}

fn unescape(mount_point: &str) -> PathBuf {
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    escapes
        .iter()
        .fold(mount_point.to_owned(), |path, (code, character)| {
            path.replace(code, character)
        })
        .into()
}

/// `ringmq up` keeps its stores in subdirectories of `--data`.
async fn store_of_up(config: &BrokerConfig, severity: Severity) -> Option<Finding> {
    for name in ["broker", "broker-a/store"] {
        let store = config.store_path_root_dir.join(name);
        if file::exists(&store.join(STORE_JSON)).await {
            let store = store.display();
            let what = format_args!("has a store of `ringmq up` in {store}, whose messages this broker does not serve");
            let fix = format_args!("run ringmq up, set storePathRootDir={store}, or use another directory");
            return Some(about(config, severity, "storePathRootDir", what, fix));
        }
    }
    None
}
