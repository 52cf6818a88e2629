//! Chooses the directory below which a server keeps its data by default.
//!
//! `-Duser.home` moves it, as in RocketMQ, and without `HOME` it is the home of the user's account. Releases up to 0.2
//! used `HOME` or else `/`, so data that is already there stays in use.

use crate::config_file::is_present_strict;
use std::io;
use std::path::{Path, PathBuf};

/// The chosen directory.
#[derive(Debug)]
pub struct DataHome {
    pub path: PathBuf,
    /// Explains why `-Duser.home` does not apply.
    pub warning: Option<String>,
}

/// Why no directory can be chosen.
#[derive(Debug, thiserror::Error)]
pub enum HomeError {
    #[error(
        "{} may hold this server's data, but this user cannot access it; fix: make this user its owner (chown -R), or \
         set {key} to use another directory",
        directory.display()
    )]
    Inaccessible { key: &'static str, directory: PathBuf },
    #[error("failed to inspect {}: {source}; fix: set {key}, or remove -Duser.home", path.display())]
    Inspect {
        key: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "found data both under HOME ({}) and under -Duser.home ({}); fix: set {key} to choose one; releases up to 0.2 \
         used the first",
        earlier.display(),
        requested.display()
    )]
    Ambiguous {
        key: &'static str,
        earlier: PathBuf,
        requested: PathBuf,
    },
}

impl HomeError {
    /// Whether a home's disk may only be late.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, HomeError::Inspect { path, source, .. } if runtime::mounts::is_temporary(path, source))
    }
}

/// The home directory in the user database, if `HOME` is unset, as in a systemd unit without `User=`.
pub(super) fn account_home() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| super::variable("HOME").is_none() && home.is_absolute())
}

/// Chooses between `home` and `-Duser.home` for the default of `key`. `marker` is the relative path that exists once a
/// server has stored data.
///
/// # Errors
/// Both directories hold data, or one cannot be inspected.
pub async fn data_home(home: &Path, key: &'static str, marker: &str) -> Result<DataHome, HomeError> {
    let chosen = |path: &Path, warning| {
        Ok(DataHome {
            path: path.to_owned(),
            warning,
        })
    };
    let property = super::property("user.home").map(PathBuf::from);
    let origin = if property.is_some() {
        "-Duser.home="
    } else {
        "the account's home "
    };
    let Some(option) = property.or_else(account_home) else {
        return chosen(home, None);
    };
    let exists = async |path: &Path| {
        let failed = |source| HomeError::Inspect {
            key,
            path: path.to_owned(),
            source,
        };
        match is_present_strict(path).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
            present => present.map_err(failed),
        }
    };
    let (earlier, requested) = (home.join(marker), option.join(marker));
    let directory = home.join(marker.split('/').next().unwrap_or(marker));
    // An inaccessible HOME belongs to another user, but an inaccessible data directory in it may hold this server's data.
    if let Err(source) = runtime::file::try_exists(&earlier).await
        && source.kind() == io::ErrorKind::PermissionDenied
        && exists(&directory).await?
    {
        return Err(HomeError::Inaccessible { key, directory });
    }
    if !exists(&earlier).await? {
        return chosen(&option, None);
    }
    if runtime::machine::is_same_file(&earlier, &requested) {
        return chosen(home, None);
    }
    if exists(&requested).await? {
        return Err(HomeError::Ambiguous {
            key,
            earlier,
            requested,
        });
    }
    let warning = format!(
        "keeping the existing data in {} despite {origin}{}; fix: stop the server and move that directory there, or \
         set {key}",
        directory.display(),
        option.display()
    );
    chosen(home, Some(warning))
}
