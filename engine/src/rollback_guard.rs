//! Makes release 0.1.x refuse a store with several commitlog paths, of which it would read only one.
//!
//! Later releases must still open the store, and they accept the same format numbers as 0.1.1. The guard uses the one
//! step that only they take before recovery changes a shard: they rewrite the list of paths if its text differs.
//!
//! - Every release reads `shard-NN/crash-memory` before it recovers a shard, and stops on any error but `ENOENT`. The
//!   guard makes it a link to a path below the list's temporary file. While that file exists, the error is `ENOTDIR`.
//! - The list ends with a newline. A release that knows the list but not the guard therefore rewrites it, which removes
//!   the temporary file, and the error becomes `ENOENT`.

use crate::commitlog_paths::PATH_LIST_NAME;
use crate::store_files::{CRASH_MEMORY, shard_directory};
use protocol::model::ShardCount;
use runtime::file;
use std::io;
use std::path::Path;

const BLOCKER: &str = "commitlog-paths.json.new";
/// Ends the target of each link, where an operator sees it with `ls -l`.
const HINT: &str = "0.1.x-cannot-read-several-disks";

/// Sets the guard, after the list of paths is written. A store must open on a full disk, so a failure is only logged.
pub(crate) async fn set(root: &Path, shards: ShardCount) {
    if let Err(error) = try_set(root, shards).await
        && error.kind() != io::ErrorKind::Unsupported
    {
        tracing::warn!(%error, "failed to protect the store from a rollback to 0.1.x; will retry at the next start");
    }
}

async fn try_set(root: &Path, shards: ShardCount) -> io::Result<()> {
    let target = Path::new("..").join(BLOCKER).join(HINT);
    for shard in shards.shards() {
        let directory = root.join(shard_directory(shard.get()));
        file::create_directory(&directory).await?;
        match file::symlink(&target, &directory.join(CRASH_MEMORY)).await {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _linked => file::sync_directory(&directory).await?,
        }
    }
    let list = root.join(PATH_LIST_NAME);
    let mut text = file::read(&list).await?;
    if !text.ends_with(b"\n") {
        text.push(b'\n');
        file::replace(&list, text).await?;
    }
    file::replace(&root.join(BLOCKER), Vec::new()).await
}

/// Removes the links, before the list shrinks to one path. Writing that list removes the rest of the guard.
pub(crate) async fn remove_links(root: &Path, shards: ShardCount) -> io::Result<()> {
    for shard in shards.shards() {
        let path = root.join(shard_directory(shard.get())).join(CRASH_MEMORY);
        if matches!(file::try_exists(&path).await, Err(error) if error.kind() == io::ErrorKind::NotADirectory) {
            file::remove(&path).await?;
        }
    }
    Ok(())
}
