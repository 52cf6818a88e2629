//! The keys of a broker's configuration file that locate and decrypt its bucket.
//!
//! Reading them from the file keeps secrets off the command line.

use objects::{InvalidKey, Location};
use protocol::message::delay_levels::DelayLevels;
use remoting::{properties_file, text_file};
use std::path::{Path, PathBuf};
use tiered::tables::SecretKey;

#[derive(Debug)]
pub(super) struct BrokerFile {
    pub(super) location: Location,
    pub(super) cluster_name: String,
    pub(super) broker_name: String,
    pub(super) key: Option<SecretKey>,
    pub(super) delay_levels: DelayLevels,
    /// `storePathCommitLog`, unless it includes the default directory.
    pub(super) commitlog: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub(super) struct Error {
    path: PathBuf,
    problem: String,
}

impl BrokerFile {
    pub(super) fn read(path: &Path) -> Result<BrokerFile, Error> {
        let failed = |problem| Error {
            path: path.to_owned(),
            problem,
        };
        let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        let (text, _encoding) = text_file::decode(&bytes).map_err(|error| failed(error.to_string()))?;
        BrokerFile::parse(&text).map_err(failed)
    }

    fn parse(text: &str) -> Result<BrokerFile, String> {
        let properties =
            properties_file::parse(text).map_err(|error| format!("line {}: {}", error.line, error.problem))?;
        let text = |key: &str| {
            let last = properties.entries.iter().rfind(|property| property.key == key);
            last.map_or("", |property| property.value.as_str())
        };
        let set = |key: &str| Some(text(key)).filter(|value| !value.is_empty());
        let location = Location::from_keys(text).map_err(|error: InvalidKey| error.to_string())?;
        let levels = set("messageDelayLevel").map(DelayLevels::parse).transpose();
        let is_default = |directory: &str| {
            let roots = [text("storePathRootDir"), "${storePathRootDir}"];
            roots
                .iter()
                .any(|root| Path::new(root).join("commitlog") == Path::new(directory.trim()))
        };
        let commitlog = set("storePathCommitLog").filter(|list| !list.split(',').any(is_default));
        Ok(BrokerFile {
            commitlog: commitlog.map(str::to_owned),
            location: location.ok_or("tiered storage is not configured; fix: set tieredStoreUrl")?,
            cluster_name: set("brokerClusterName").unwrap_or("DefaultCluster").to_owned(),
            // The broker's default is the name of its host, which may be gone.
            broker_name: set("brokerName")
                .ok_or("brokerName is not set; fix: set the name that the broker used")?
                .to_owned(),
            key: set("tieredStoreEncryptionKey").map(SecretKey::new),
            delay_levels: levels
                .map_err(|reason| format!("messageDelayLevel: {reason}"))?
                .unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commitlog_outside_the_store_is_separate() {
        let values = [
            "",
            "/data/commitlog/",
            "${storePathRootDir}/commitlog",
            "/fast, /data/commitlog",
            "/fast",
        ];
        let found = values.map(|value| {
            let text = format!("tieredStoreUrl=/b\nbrokerName=a\nstorePathRootDir=/data\nstorePathCommitLog={value}");
            BrokerFile::parse(&text).unwrap().commitlog.is_some()
        });
        assert_eq!(found, [false, false, false, false, true]);
    }
}
