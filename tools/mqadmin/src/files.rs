//! Files that commands read and write.

use super::error::Error;
use serde::de::DeserializeOwned;
use std::fs;
use std::path::Path;

/// Reads a non-empty JSON array from a file. `what` describes the elements in error messages.
pub(super) fn read_list<T: DeserializeOwned>(path: &Path, what: &str) -> Result<Vec<T>, Error> {
    let name = path.display();
    let bytes = fs::read(path).map_err(|error| {
        Error::other(
            format!("failed to read {name}: {error}"),
            "pass a readable file with -f",
        )
    })?;
    let list: Vec<T> = serde_json::from_slice(&bytes).map_err(|error| {
        Error::other(
            format!("{name} is not a valid JSON array: {error}"),
            format!("write an array of {what}"),
        )
    })?;
    if list.is_empty() {
        return Err(Error::other(
            format!("the array in {name} is empty"),
            format!("write an array of {what}"),
        ));
    }
    Ok(list)
}

/// Writes a file, creating its parent directories.
pub(super) fn write(path: &Path, contents: &[u8]) -> Result<(), Error> {
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, contents)).map_err(|error| {
        Error::other(
            format!("failed to write {}: {error}", path.display()),
            "pass a writable directory with -f",
        )
    })
}
