//! Reads the JSON files of a controller's store.

use runtime::file;
use serde::de::DeserializeOwned;
use std::io;
use std::path::Path;

/// Reads a store file. Returns `None` only if the file does not exist, because any other error leaves its content
/// unknown.
pub(crate) async fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match file::read(path).await {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map_err(|error| corrupt(path, &error.to_string()))
            .map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds the error for a corrupt file. Corruption prevents startup, because a controller that has lost its vote could
/// elect two masters.
pub(crate) fn corrupt(path: &Path, problem: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "{} is corrupt: {problem}; fix: if the other controllers are healthy, move the directory away and restart this one",
            path.display()
        ),
    )
}
