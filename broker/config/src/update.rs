//! Changing the configuration of a running broker: RocketMQ's request to update it, by an allow-list.

use crate::finding::{Finding, Severity};
use crate::rules;
use crate::used_keys::BrokerConfig;
use remoting::config_file::{ConfigFile, OVERRIDES_FILE};
use remoting::config_table::{ConfigError, Origin, Settings};
use std::io;
use std::sync::{Arc, PoisonError};

/// Why a change was not made. Nothing of it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// A key that is unknown or cannot change, or a value that is none.
    #[error("{0}")]
    Refused(#[from] ConfigError),
    /// A key that the configuration itself protects.
    #[error("{key} is protected by configBlackList; change it in the configuration file and start again")]
    Protected {
        /// The key.
        key: &'static str,
    },
    /// Values that do not fit each other.
    #[error("{0}")]
    Unfit(String),
}

/// A change that may be made.
#[derive(Clone, Debug)]
pub struct Updated {
    /// The configuration after it.
    pub config: BrokerConfig,
    /// What changes: keys with their new texts. Empty when all are as they were.
    pub changes: Vec<(&'static str, String)>,
    /// Which of them have no effect, and what holds instead.
    pub notices: Vec<String>,
}

impl Updated {
    /// Makes the change durable, if the broker was started with a configuration file.
    ///
    /// # Errors
    /// As [`ConfigFile::save`].
    pub async fn save(&self) -> io::Result<()> {
        if let Some(file) = self.config.file() {
            let changes: Vec<_> = self.changes.iter().map(|(key, value)| (*key, value.as_str())).collect();
            file.save(&changes).await?;
        }
        let latest = &self.config.history.latest;
        *latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(self.config.settings.clone());
        Ok(())
    }
}

impl BrokerConfig {
    /// The file that the broker was started with, and the place of its overrides in the store.
    #[must_use]
    pub fn file(&self) -> Option<ConfigFile> {
        Some(ConfigFile {
            path: self.broker_config_path.clone()?,
            overrides: self.store_path_root_dir.join(OVERRIDES_FILE),
        })
    }

    /// Excludes other updates until the result is dropped, so that each starts from the outcome of the previous one.
    pub async fn lock_updates(&self) -> impl Sized {
        self.history
            .updating
            .acquire()
            .await
            .expect("the semaphore is never closed")
    }

    /// This configuration with all live changes saved since, for a restart within the process.
    #[must_use]
    pub fn latest(&self) -> BrokerConfig {
        let latest = self
            .history
            .latest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        latest.map_or_else(
            || self.clone(),
            |settings| {
                self.successor(settings)
                    .expect("the update was checked before it was saved")
            },
        )
    }

    fn successor(&self, settings: Settings) -> Result<BrokerConfig, &'static str> {
        Ok(BrokerConfig {
            named_ip: self.named_ip,
            history: Arc::clone(&self.history),
            ..BrokerConfig::from_settings(settings)?
        })
    }

    /// What the configuration would be after a change, given as the text of a properties file. The change is made by putting
    /// the new configuration in place of this one, and lasts after [`Updated::save`].
    ///
    /// # Errors
    /// When any key of it may not be changed while the broker runs, or has a value that cannot be used.
    pub fn update(&self, text: &str) -> Result<Updated, UpdateError> {
        let mut settings = self.settings.clone();
        let (mut changes, mut notices) = (Vec::new(), Vec::new());
        for (key, value) in settings.check_update(text)? {
            if key.secret && value.bytes().all(|byte| byte == b'*') {
                // As it was shown: a whole configuration that is sent back does not change what nobody could see.
                continue;
            }
            if self
                .config_black_list
                .split(';')
                .any(|protected| protected.trim() == key.name)
            {
                return Err(UpdateError::Protected { key: key.name });
            }
            notices.extend(settings.set(key.name, &value, Origin::Update)?);
            changes.push((key.name, value));
        }
        let config = self
            .successor(settings)
            .map_err(|key| UpdateError::Unfit(format!("{key} has a value that its field cannot hold")))?;
        match rules::check(&config)
            .into_iter()
            .find(|finding| finding.severity == Severity::Stop)
        {
            Some(Finding { text, .. }) => Err(UpdateError::Unfit(text)),
            None => Ok(Updated {
                config,
                changes,
                notices,
            }),
        }
    }
}
