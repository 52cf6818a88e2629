//! The live settings of a program. Each change is persisted before it takes effect.

use crate::config_file::ConfigFile;
use crate::config_table::{ConfigError, Origin, Settings};
use crate::properties_file;
use runtime::file;
use runtime::sync::Semaphore;
use std::cell::{Ref, RefCell};
use std::io;
use std::path::{Path, PathBuf};

/// Settings and the file that persists them.
#[derive(Debug)]
pub struct PersistedSettings {
    settings: RefCell<Settings>,
    file: PathBuf,
    /// The file that stores changes if `file` is read-only.
    overrides: Option<PathBuf>,
    /// Serializes writes to the file.
    writing: Semaphore,
}

/// The reason why a change is rejected.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// The change is invalid or not allowed at run time.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The change could not be persisted.
    #[error("the change cannot be saved to {path}: {error}")]
    Save { path: String, error: io::Error },
}

impl PersistedSettings {
    /// Wraps the startup settings. `file` is created on the first change if it is missing.
    #[must_use]
    pub fn new(settings: Settings, file: PathBuf) -> PersistedSettings {
        PersistedSettings {
            settings: RefCell::new(settings),
            file,
            overrides: None,
            writing: Semaphore::new(1),
        }
    }

    /// Stores changes in `overrides` if the configuration file is read-only. The caller must already have applied any
    /// previously saved overrides.
    #[must_use]
    pub fn with_overrides(self, overrides: PathBuf) -> PersistedSettings {
        PersistedSettings {
            overrides: Some(overrides),
            ..self
        }
    }

    /// Applies the overrides of `file` to `settings`, which must have been loaded from that file.
    ///
    /// # Errors
    /// The overrides are unreadable or invalid.
    pub async fn open(mut settings: Settings, file: ConfigFile) -> io::Result<PersistedSettings> {
        let overrides = file.activate_overrides().await?;
        overrides.apply(&mut settings).map_err(io::Error::other)?;
        Ok(PersistedSettings::new(settings, file.path).with_overrides(file.overrides))
    }

    /// The current settings.
    pub fn get(&self) -> Ref<'_, Settings> {
        self.settings.borrow()
    }

    /// Atomically applies the `key=value` lines of an update request. Returns a remark for the response if some keys
    /// have no effect.
    ///
    /// # Errors
    /// See [`UpdateError`].
    pub async fn update(&self, text: &str) -> Result<Option<String>, UpdateError> {
        // The semaphore is never closed, so this cannot fail.
        let _permit = self.writing.acquire().await;
        let changes = self.get().check_update(text)?;
        let notices = self.get().update_notices(text);
        if !changes.is_empty() {
            let texts: Vec<_> = changes.iter().map(|(key, value)| (key.name, value.as_str())).collect();
            self.change(&texts).await?;
        }
        Ok(update_remark(&notices))
    }

    /// Sets a key that [`PersistedSettings::update`] would reject. The caller is responsible for validating the value
    /// and putting it into effect.
    ///
    /// # Errors
    /// See [`UpdateError`].
    pub async fn set(&self, key: &str, value: &str) -> Result<(), UpdateError> {
        let _permit = self.writing.acquire().await;
        self.change(&[(key, value)]).await
    }

    async fn change(&self, changes: &[(&str, &str)]) -> Result<(), UpdateError> {
        let saved = self.save(changes).await;
        saved.map_err(|error| UpdateError::Save {
            path: self.file.display().to_string(),
            error,
        })?;
        for (key, value) in changes {
            self.settings.borrow_mut().set(key, value, Origin::Update)?;
            let value = self.get().masked(key, value);
            tracing::info!(key, value, "configuration changed");
        }
        Ok(())
    }

    async fn save(&self, changes: &[(&str, &str)]) -> io::Result<()> {
        if file::try_exists(&self.file).await? {
            return match self.overrides.clone() {
                Some(overrides) => {
                    let path = self.file.clone();
                    ConfigFile { path, overrides }.save(changes).await
                }
                None => properties_file::change(&self.file, changes).await,
            };
        }
        if let Some(folder) = self.file.parent().filter(|folder| *folder != Path::new("")) {
            file::create_directory(folder).await?;
        }
        file::replace(
            &self.file,
            properties_file::to_text(changes.iter().copied()).into_bytes(),
        )
        .await
    }
}

/// Logs the notices about a live update, and joins them into the remark of its response. RocketMQ's mqadmin does not
/// print that remark.
#[must_use]
pub fn update_remark(notices: &[String]) -> Option<String> {
    for notice in notices {
        tracing::warn!("saved a configuration change, but {notice}");
    }
    (!notices.is_empty()).then(|| notices.join("\n"))
}
