//! The contents of the archive: programs, documentation, sample configurations and deployment files.
//!
//! `bin` contains wrapper scripts, because Apache's programs are commonly started as `sh mqbroker`. The executables are
//! in `lib/ringmq`.

use super::{copy, copy_all, create_directory, recreate_directory, text, write_program};
use crate::run;
use std::path::Path;

/// Assembles the contents of the archive in `folder`.
pub(super) fn gather(folder: &Path, built: &Path, programs: &[String]) -> Result<(), String> {
    recreate_directory(folder)?;
    let deploy = run::workspace().join("deploy");
    let library = folder.join("lib/ringmq");
    create_directory(&library)?;
    for program in programs {
        let packed = library.join(program);
        copy(&built.join(program), &packed)?;
        // Programs from `--programs` can have debug information. `strip` is installed with the linker.
        run::check("strip", &["--strip-debug", text(&packed)])?;
        let script = folder.join("bin").join(program);
        write_program(&script, include_str!("../../../../deploy/wrapper"))?;
        if !run::succeeds(text(&script), &["-h"]) {
            return Err(format!("{} -h failed", script.display()));
        }
    }
    for directory in ["charts", "conf", "container", "monitoring", "systemd"] {
        copy_all(&deploy.join(directory), &folder.join(directory))?;
    }
    for file in ["README.md", "CHANGELOG.md", "LICENSE"] {
        copy(&run::workspace().join(file), &folder.join(file))?;
    }
    copy_all(&run::workspace().join("docs"), &folder.join("docs"))?;
    let ringmq = folder.join("bin/ringmq");
    if ringmq.exists() {
        run::check(text(&ringmq), &["pages", text(&folder.join("share"))])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn container_roles_start_their_programs() {
        let folder = std::env::temp_dir().join(format!("ringmq-entrypoint-{}", std::process::id()));
        for program in ["mqnamesrv", "mqbroker", "mqcontroller", "mqproxy", "mqadmin"] {
            write_program(&folder.join(program), "#!/bin/sh\necho ${0##*/} \"$@\"\n").unwrap();
        }
        let path = format!("{}:/usr/bin:/bin", folder.display());
        let started = |role: &str, words: &str| {
            let entrypoint = run::workspace().join("deploy/container/entrypoint");
            let mut command = Command::new("sh");
            command.arg(entrypoint).args(words.split_whitespace());
            let output = command.env("PATH", &path).env("NODE_ROLE", role).output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        for (role, words, wanted) in [
            ("", "nameserver", "mqnamesrv"),
            ("", "broker -n a:1", "mqbroker -n a:1"),
            ("", "controller", "mqcontroller"),
            ("", "proxy", "mqproxy"),
            ("", "", "mqbroker"),
            ("controller", "", "mqcontroller"),
            ("broker", "mqadmin clusterList", "mqadmin clusterList"),
        ] {
            assert_eq!(started(role, words), wanted, "{role} {words}");
        }
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
