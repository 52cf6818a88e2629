//! Stores the [`Layouts`] of ordered topics, so that a restart during a broker's absence moves no keys.
//!
//! docs/internals/format.md has the format. Registrations rebuild the file, except for the groups that are absent.

use crate::name_server::{NameServer, write_file};
use crate::route_table::layouts::Layouts;
use runtime::file;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Each save writes all topics, so a series of changes shares one.
const SAVE_PAUSE: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Reads the file, and starts anew if it is corrupt.
///
/// # Errors
/// The file cannot be read. It may be intact, and the next save would replace it.
pub(crate) async fn load(path: &Path) -> io::Result<Layouts> {
    if !remoting::config_file::is_present(path).await? {
        return Ok(Layouts::default());
    }
    Ok(Layouts::from_bytes(&file::read(path).await?).unwrap_or_else(|error| {
        let path = path.display();
        tracing::warn!(%path, %error, "failed to read the queues of ordered topics; rebuilding them from registrations");
        Layouts::default()
    }))
}

/// Saves the layouts after each change, until the task is dropped.
pub(crate) async fn persist(server: Rc<NameServer>, path: impl AsRef<Path>) {
    let (path, changed) = (path.as_ref(), Rc::clone(&server.routes.borrow().layouts.changed));
    let mut has_failed = false;
    loop {
        if !has_failed {
            changed.notified().await;
        }
        let bytes = server.routes.borrow().layouts.to_bytes();
        let saved = write_file(path, bytes).await;
        if let Err(error) = &saved
            && !has_failed
        {
            tracing::warn!(path = %path.display(), %error, "failed to save the queues of ordered topics; will retry");
        }
        has_failed = saved.is_err();
        runtime::sleep(if has_failed { RETRY_DELAY } else { SAVE_PAUSE }).await;
    }
}
