//! Opens the source read-only, and handles its files other than logs and indexes.

use super::{Error, Reshard};
use crate::files::{self, StoreFiles, exists, read_if_exists};
use crate::overlap::check_separate;
use engine::StoreState;
use engine::store_files::{self, Handling, KEY_INDEX, LOCK, REPLICA_STATE, STORE_JSON};
use metadata::file_names::CONSUMER_OFFSETS;
use protocol::body::offset::ConsumerOffsetSerializeWrapper;
use protocol::body::{from_slice, to_java_json};
use protocol::model::{ShardId, names as topics};
use runtime::file_identity;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const OVERRIDES: &str = "config-overrides.properties";

/// The source store. No broker can start on it while this value exists.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) files: StoreFiles,
    pub(super) state: StoreState,
    _lock: Option<File>,
}

impl Source {
    /// Opens the source of a reshard.
    pub(super) fn open(reshard: &Reshard) -> Result<Source, Error> {
        let outputs = std::iter::once(&reshard.to).chain(&reshard.to_commitlog);
        let outputs: Vec<&Path> = outputs.map(PathBuf::as_path).collect();
        let source = Source::lock(&reshard.from, reshard.from_commitlog.as_deref(), &outputs)?;
        source.state.check_ready(&reshard.from)?;
        Ok(source)
    }

    /// Opens a store with complete logs that no broker is using. `outputs` must be outside it.
    pub(super) fn lock(root: &Path, commitlog: Option<&Path>, outputs: &[&Path]) -> Result<Source, Error> {
        let files = StoreFiles::find(root, commitlog)?;
        let mut sources = crate::commitlog_paths::split(commitlog);
        sources.push(root.to_owned());
        for output in outputs {
            check_separate(&sources, output)?;
        }
        let lock = lock(root)?;
        let state = files.state()?;
        if !state.awaits_takeover() {
            state.check_ready(root)?;
        }
        files.check_memory()?;
        Ok(Source {
            files,
            state,
            _lock: lock,
        })
    }

    /// Whether the broker maintains a key index (messageIndexEnable).
    pub(super) fn has_key_index(&self) -> Result<bool, Error> {
        Ok(exists(&self.files.shard_dir(ShardId::ZERO).join(KEY_INDEX))?)
    }

    /// Whether the source is a restored or copied store that has not been a master since.
    pub(super) async fn may_lack_messages(&self) -> Result<bool, Error> {
        let root = self.files.root();
        let (path, store_json) = (root.join(REPLICA_STATE), root.join(STORE_JSON));
        let identity = file_identity::of(&store_json)
            .await
            .map_err(files::Error::io("read", &store_json))?;
        let is_copy =
            read_if_exists(&path)?.is_some_and(|text| match serde_json::from_slice::<serde_json::Value>(&text) {
                Ok(state) => state["storeFile"].as_str().is_some_and(|original| original != identity),
                Err(_corrupt) => true,
            });
        let is_backdated = file_identity::is_backdated(&path)
            .await
            .map_err(files::Error::io("read", &path))?;
        Ok(is_copy || is_backdated || exists(&root.join(store_files::MAY_LACK_MESSAGES))?)
    }

    /// Copies the runtime configuration changes and the files in `config/`.
    pub(super) async fn copy_settings(&self, to: &Path) -> Result<(), Error> {
        let root = self.files.root();
        if let Some(text) = read_if_exists(&root.join(OVERRIDES))? {
            let path = to.join(OVERRIDES);
            let written = runtime::file::replace_private(&path, text).await;
            written.map_err(files::Error::io("write", &path))?;
        }
        let (from, to) = (root.join("config"), to.join("config"));
        let created = runtime::file::create_directory(&to).await;
        created.map_err(files::Error::io("create directory", &to))?;
        for name in names_in(&from)? {
            let (original, copy) = (from.join(&name), to.join(&name));
            if !is_copied_from_config(&original, &name) {
                continue;
            }
            let mut text = fs::read(&original).map_err(files::Error::io("read", &original))?;
            if name.starts_with(CONSUMER_OFFSETS) {
                text = without_transactions(text);
            }
            let written = runtime::file::replace_private(&copy, text).await;
            written.map_err(files::Error::io("write", &copy))?;
            let access = fs::metadata(&original).and_then(|found| fs::set_permissions(&copy, found.permissions()));
            access.map_err(files::Error::io("set the permissions of", &copy))?;
        }
        Ok(())
    }

    /// The files that stay behind, relative to the source.
    pub(super) fn not_copied(&self) -> Result<Vec<PathBuf>, Error> {
        let root = self.files.root();
        let shards = self.files.description.shards.shards();
        let shard_dirs: Vec<PathBuf> = shards.map(|shard| self.files.shard_dir(shard)).collect();
        let mut left = Vec::new();
        for name in names_in(root)? {
            let path = root.join(&name);
            if shard_dirs.contains(&path) {
                let inside = names_in(&path)?.into_iter().map(|file| Path::new(&name).join(file));
                left.extend(inside.filter(|file| stays_behind(file)));
            } else if name != "config" && stays_behind(Path::new(&name)) {
                left.push(name.into());
            }
        }
        let config = root.join("config");
        let mut names = names_in(&config)?;
        names.retain(|name| !is_copied_from_config(&config.join(name), name));
        left.extend(names.iter().map(|name| Path::new("config").join(name)));
        Ok(left)
    }
}

fn stays_behind(path: &Path) -> bool {
    store_files::find(path).is_none_or(|file| file.reshard == Handling::Dropped)
}

/// Files that an operator has put into `config/` are copied too.
fn is_copied_from_config(path: &Path, name: &str) -> bool {
    let listed = store_files::find(&Path::new("config").join(name));
    !path.is_dir() && listed.is_none_or(|file| file.reshard == Handling::Carried)
}

/// Removes the progress in the half and op queues, which are renumbered, from an exported offset table. The broker
/// does not read the file and writes it again, so one that cannot be parsed stays as it is.
fn without_transactions(text: Vec<u8>) -> Vec<u8> {
    let Ok(mut file) = from_slice::<ConsumerOffsetSerializeWrapper>(&text) else {
        return text;
    };
    file.offset_table.retain(|key, _offsets| {
        let topic = key.split('@').next();
        !matches!(topic, Some(topics::TRANS_HALF_TOPIC | topics::TRANS_OP_HALF_TOPIC))
    });
    to_java_json(&file)
}

/// Takes a shared lock without creating or writing the lock file. A store without that file has no running broker.
fn lock(root: &Path) -> Result<Option<File>, files::Error> {
    let path = root.join(LOCK);
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(files::Error::io("open", &path))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(fs::TryLockError::WouldBlock) => Err(files::Error::InUse {
            directory: root.to_owned(),
        }),
        Err(fs::TryLockError::Error(error)) => Err(files::Error::io("lock", &path)(error)),
    }
}

/// The sorted names in a directory; empty if it does not exist.
pub(super) fn names_in(directory: &Path) -> Result<Vec<String>, files::Error> {
    let names = files::entry_names(directory)?;
    Ok(names.iter().map(|name| name.to_string_lossy().into_owned()).collect())
}
