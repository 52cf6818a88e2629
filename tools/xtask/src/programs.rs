//! Builds the optimized programs that the long suites run.

use crate::run;
use std::path::PathBuf;

/// Returns their directory. With `--workspace`, they share their compiled crates with the simulator.
pub(crate) fn optimized() -> Result<PathBuf, String> {
    run::check(
        "cargo",
        &["build", "--release", "--workspace", "--bin", "ringmq", "--bin", "mq*"],
    )?;
    Ok(run::target().join("release"))
}
