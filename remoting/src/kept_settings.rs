//! The settings of a running program, which may change: each change is in its file before it holds.

use crate::config_file::ConfigFile;
use crate::config_table::{ConfigError, Origin, Settings};
use crate::properties_file;
use runtime::file;
use runtime::sync::Semaphore;
use std::cell::{Ref, RefCell};
use std::io;
use std::path::{Path, PathBuf};

/// Settings and the file that keeps them.
#[derive(Debug)]
pub struct KeptSettings {
    settings: RefCell<Settings>,
    file: PathBuf,
    /// Where changes go if `file` is read-only.
    overrides: Option<PathBuf>,
    /// Held by whoever writes the file.
    writing: Semaphore,
}

/// Why a change is refused.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// It is none, or not for a program that runs.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// It would be forgotten.
    #[error("the change cannot be saved to {path}: {error}")]
    Save {
        /// The file.
        path: String,
        /// What the system says.
        error: io::Error,
    },
}

impl KeptSettings {
    /// Those a program has started with; `file` is made when something changes.
    #[must_use]
    pub fn new(settings: Settings, file: PathBuf) -> KeptSettings {
        KeptSettings {
            settings: RefCell::new(settings),
            file,
            overrides: None,
            writing: Semaphore::new(1),
        }
    }

    /// Keeps changes in `overrides` if the file is read-only. The caller has applied those saved earlier.
    #[must_use]
    pub fn with_overrides(self, overrides: PathBuf) -> KeptSettings {
        KeptSettings {
            overrides: Some(overrides),
            ..self
        }
    }

    /// Applies the overrides of `file` to `settings`, which were read from it.
    ///
    /// # Errors
    /// Overrides that cannot be read or are invalid.
    pub async fn open(mut settings: Settings, file: ConfigFile) -> io::Result<KeptSettings> {
        let overrides = file.activate_overrides().await?;
        overrides.apply(&mut settings).map_err(io::Error::other)?;
        Ok(KeptSettings::new(settings, file.path).with_overrides(file.overrides))
    }

    /// What holds now.
    pub fn get(&self) -> Ref<'_, Settings> {
        self.settings.borrow()
    }

    /// Changes what the lines `key=value` of a request say, all or nothing.
    ///
    /// # Errors
    /// [`UpdateError`]
    pub async fn update(&self, text: &str) -> Result<(), UpdateError> {
        // Never closed, so this waits for its turn and cannot fail.
        let _turn = self.writing.acquire().await;
        let changes = self.get().check_update(text)?;
        if changes.is_empty() {
            return Ok(());
        }
        let texts: Vec<_> = changes.iter().map(|(key, value)| (key.name, value.as_str())).collect();
        self.change(&texts).await
    }

    /// Changes a key that [`KeptSettings::update`] refuses, for a caller that has checked the value and acts on it.
    ///
    /// # Errors
    /// [`UpdateError`]
    pub async fn set(&self, key: &str, value: &str) -> Result<(), UpdateError> {
        let _turn = self.writing.acquire().await;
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
            let value = self.get().shown(key, value);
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
