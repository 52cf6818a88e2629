//! Runtime configuration updates (UPDATE_BROKER_CONFIG), restricted to an allow-list of keys.

use crate::finding::Severity;
use crate::rules;
use crate::used_keys::BrokerConfig;
use remoting::config_file::{ConfigFile, OVERRIDES_FILE};
use remoting::config_table::{ConfigError, Origin};
use remoting::properties_file;
use std::io;
use std::sync::{Arc, PoisonError};

/// The keys of the address in routes. Test containers change them once they know their mapped port.
const CLIENT_ADDRESS_KEYS: [&str; 2] = ["brokerIP1", "listenPort"];

/// The reason why an update was rejected. No part of it was applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// A key is unknown or cannot be updated, or a value is invalid.
    #[error("{0}")]
    Refused(#[from] ConfigError),
    /// The updated configuration fails validation.
    #[error("{0}")]
    Unfit(String),
}

impl UpdateError {
    /// Whether the update is valid, but is allowed only through the configuration file.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(
            self,
            UpdateError::Refused(ConfigError::NotUpdatable { .. } | ConfigError::Protected { .. })
        )
    }
}

/// A validated update.
#[derive(Clone, Debug)]
pub struct Updated {
    /// The configuration after the update.
    pub config: BrokerConfig,
    /// The changed keys with their new values. Empty if nothing changes.
    pub changes: Vec<(&'static str, String)>,
    /// One message for each key that has no effect, and one for each warning caused by the update.
    pub notices: Vec<String>,
}

impl Updated {
    /// Makes the change durable, if the broker was started with a configuration file.
    ///
    /// # Errors
    /// Same as [`ConfigFile::save`].
    pub async fn save(&self) -> io::Result<()> {
        if let Some(file) = self.config.file() {
            let changes: Vec<_> = self.changes.iter().map(|(key, value)| (*key, value.as_str())).collect();
            if changes.iter().any(|(key, _value)| remoting::secrets::is_secret(key)) {
                runtime::file::deny_others(&file.path).await;
            }
            file.save(&changes).await?;
        }
        let latest = &self.config.history.latest;
        *latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(self.config.settings.clone());
        Ok(())
    }
}

impl BrokerConfig {
    /// The file that the broker was started with, and the path of its overrides in the store.
    #[must_use]
    pub fn file(&self) -> Option<ConfigFile> {
        Some(ConfigFile {
            path: self.broker_config_path.clone()?,
            overrides: self.store_path_root_dir.join(OVERRIDES_FILE),
        })
    }

    /// Whether a key has a value from the operator, and not its default.
    #[must_use]
    pub fn is_set(&self, key: &str) -> bool {
        *self.settings.origin(key) != Origin::Default
    }

    /// Acquires the update lock, which is held until the returned guard is dropped. This serializes updates, so that
    /// each one builds on the previous result.
    pub async fn lock_updates(&self) -> impl Sized {
        self.history
            .updating
            .acquire()
            .await
            .expect("the semaphore is never closed")
    }

    /// Returns this configuration with all later saved runtime updates applied, for an in-process restart.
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
                self.successor(
                    BrokerConfig::from_settings(settings).expect("the update was checked before it was saved"),
                )
            },
        )
    }

    /// Adapts the configuration of the next start to the running broker. As in RocketMQ, the sockets and the address in
    /// stored messages stay.
    fn successor(&self, next: BrokerConfig) -> BrokerConfig {
        let has_moved = CLIENT_ADDRESS_KEYS
            .iter()
            .any(|key| next.settings.text(key) != self.settings.text(key));
        BrokerConfig {
            advertised: has_moved
                .then(|| next.bound_address())
                .or_else(|| self.advertised.clone()),
            broker_ip1: self.broker_ip1.clone(),
            listen_port: self.listen_port,
            named_ip: self.named_ip,
            history: Arc::clone(&self.history),
            ..next
        }
    }

    /// Sets the address in routes as a runtime update would, so that a later update of one key keeps the other.
    ///
    /// # Errors
    /// The host or the port is not a valid value of its key.
    pub fn advertise(&mut self, host: &str, port: u16, origin: Origin) -> Result<(), ConfigError> {
        let host = host.trim_matches(['[', ']']);
        self.settings.set("brokerIP1", host, origin.clone())?;
        self.settings.set("listenPort", &port.to_string(), origin)?;
        self.advertised = Some(crate::address_text(host, port));
        Ok(())
    }

    /// Checks an update of `key`, and returns a notice if it changes the address in routes.
    fn check_address_update(&self, key: &str) -> Result<Option<String>, ConfigError> {
        let is_for_clients = CLIENT_ADDRESS_KEYS.contains(&key);
        // The controllers identify a running broker by its addresses.
        if self.enable_controller_mode && (is_for_clients || key == "brokerIP2") {
            return Err(ConfigError::NotUpdatable {
                key: key.to_owned(),
                program: "a broker in controller mode",
            });
        }
        Ok(is_for_clients.then(|| {
            format!(
                "{key} changes only the routes until the next start; the listening port and message IDs keep {}",
                self.bound_address()
            )
        }))
    }

    /// Whether [`BrokerConfig::elected_text`] can have this value. The role may change before a client sends it back, so
    /// the current one does not matter.
    fn is_elected_value(&self, key: &str, value: &str) -> bool {
        self.enable_controller_mode
            && match key {
                "brokerRole" => matches!(value, "SYNC_MASTER" | "SLAVE"),
                "brokerId" => value.parse::<u32>().is_ok(),
                _ => false,
            }
    }

    /// Validates an update, given in properties format, and returns the resulting configuration. The caller applies it
    /// by replacing this configuration, and persists it with [`Updated::save`].
    ///
    /// # Errors
    /// A key cannot be changed at runtime, or a value is invalid.
    pub fn update(&self, text: &str) -> Result<Updated, UpdateError> {
        let mut settings = self.settings.clone();
        let (mut changes, mut notices) = (Vec::new(), settings.update_notices(text));
        // Elected values count as unchanged, so they are neither refused nor saved.
        let mut reported = settings.clone();
        let entries = properties_file::parse(text).unwrap_or_default().entries;
        for entry in &entries {
            if self.is_elected_value(&entry.key, &entry.value) {
                reported.set(&entry.key, &entry.value, Origin::Update)?;
                // A listing that is sent back is no attempt to change the role.
                if entries.len() <= 2 {
                    let key = &entry.key;
                    notices.push(format!(
                        "{key} was ignored, because an election decides it; fix: change the master with mqadmin electMaster"
                    ));
                }
            }
        }
        for (key, value) in reported.check_update(text)? {
            if key.is_secret() && value.bytes().all(|byte| byte == b'*') {
                // A masked secret is skipped, so that sending back a displayed configuration does not overwrite it.
                continue;
            }
            notices.extend(self.check_address_update(key.name)?);
            settings.set(key.name, &value, Origin::Update)?;
            changes.push((key.name, value));
        }
        let parse = |settings| {
            BrokerConfig::from_settings(settings)
                .map_err(|key| UpdateError::Unfit(format!("{key} has a value that does not fit its field's type")))
        };
        let config = parse(settings)?;
        // Only new findings count: an advertised port may equal another local port, because it is not bound.
        let known = rules::check(&parse(self.settings.clone())?);
        for finding in rules::check(&config)
            .into_iter()
            .filter(|finding| !known.contains(finding))
        {
            if finding.severity == Severity::Stop {
                return Err(UpdateError::Unfit(finding.text));
            }
            notices.push(finding.text);
        }
        Ok(Updated {
            config: self.successor(config),
            changes,
            notices,
        })
    }
}
