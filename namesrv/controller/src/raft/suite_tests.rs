//! openraft's own test suite for storage implementations, on real files.

use crate::raft::{LogStore, StateMachine, StorageError, Types};
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

struct InTemporaryDirectory;

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for InTemporaryDirectory {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let directory = tempfile::tempdir().unwrap();
        let log = LogStore::open(directory.path()).await.unwrap();
        let states = StateMachine::open(directory.path()).await.unwrap();
        Ok((directory, log, states))
    }
}

#[test]
fn the_store_passes_openrafts_storage_suite() {
    Suite::test_all(InTemporaryDirectory).unwrap();
}
