//! Keeps a name server or controller from writing to a directory that it has not read.

use crate::error::Error;
use crate::name_server::path;
use remoting::config_table::Settings;
use remoting::environment::variable;
use runtime::{mounts, pinned};
use std::path::Path;

/// Checks that the server's directories are mounted, and pins them.
pub(crate) fn claim(settings: &Settings, config_file: Option<&Path>, is_name_server: bool) -> Result<(), Error> {
    let check = |path: &Path| mounts::check(path, config_file.as_slice());
    pinned::pin_all_locked();
    if !is_name_server || settings.bool("enableControllerInNamesrv") {
        let key = "controllerStorePath";
        let store = path(settings, key, variable)?.join(settings.text("controllerDLegerSelfId"));
        check(&store.join("lock")).map_err(|source| Error::Unmounted { key, source })?;
        let _its_start_reports_it = pinned::pin(&store);
    }
    if is_name_server {
        let key = "kvConfigPath";
        let file = path(settings, key, variable)?;
        let brokers = file.with_file_name(format!("{}-brokers.json", settings.text("listenPort")));
        let checked = check(&brokers).or_else(|_unused| check(&file));
        checked.map_err(|source| Error::Unmounted { key, source })?;
        // Routes need no files, so a name server also runs where it cannot create this directory.
        let _writes_report_it = pinned::pin(file.parent().unwrap_or(Path::new("/")));
    }
    Ok(())
}
