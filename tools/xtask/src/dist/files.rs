//! The contents of the archive: programs, documentation, sample configurations and deployment files.
//!
//! `bin` contains wrapper scripts, because Apache's programs are commonly started as `sh mqbroker`. The executables are
//! in `lib/ringmq`.

use super::{copy, copy_all, create_directory, recreate_directory, text, write, write_program};
use crate::run;
use std::path::Path;

/// Platform-independent files: the path in the archive, and the content.
const FILES: [(&str, &str); 18] = [
    (
        "conf/namesrv.conf",
        include_str!("../../../../deploy/conf/namesrv.conf"),
    ),
    ("conf/broker.conf", include_str!("../../../../deploy/conf/broker.conf")),
    (
        "conf/2m-noslave/broker-a.properties",
        include_str!("../../../../deploy/conf/2m-noslave/broker-a.properties"),
    ),
    (
        "conf/2m-noslave/broker-b.properties",
        include_str!("../../../../deploy/conf/2m-noslave/broker-b.properties"),
    ),
    (
        "conf/2m-noslave/broker-trace.properties",
        include_str!("../../../../deploy/conf/2m-noslave/broker-trace.properties"),
    ),
    (
        "conf/2m-2s-async/broker-a.properties",
        include_str!("../../../../deploy/conf/2m-2s-async/broker-a.properties"),
    ),
    (
        "conf/2m-2s-async/broker-a-s.properties",
        include_str!("../../../../deploy/conf/2m-2s-async/broker-a-s.properties"),
    ),
    (
        "conf/2m-2s-async/broker-b.properties",
        include_str!("../../../../deploy/conf/2m-2s-async/broker-b.properties"),
    ),
    (
        "conf/2m-2s-async/broker-b-s.properties",
        include_str!("../../../../deploy/conf/2m-2s-async/broker-b-s.properties"),
    ),
    (
        "conf/2m-2s-sync/broker-a.properties",
        include_str!("../../../../deploy/conf/2m-2s-sync/broker-a.properties"),
    ),
    (
        "conf/2m-2s-sync/broker-a-s.properties",
        include_str!("../../../../deploy/conf/2m-2s-sync/broker-a-s.properties"),
    ),
    (
        "conf/2m-2s-sync/broker-b.properties",
        include_str!("../../../../deploy/conf/2m-2s-sync/broker-b.properties"),
    ),
    (
        "conf/2m-2s-sync/broker-b-s.properties",
        include_str!("../../../../deploy/conf/2m-2s-sync/broker-b-s.properties"),
    ),
    (
        "systemd/ringmq-namesrv.service",
        include_str!("../../../../deploy/systemd/ringmq-namesrv.service"),
    ),
    (
        "systemd/ringmq-broker.service",
        include_str!("../../../../deploy/systemd/ringmq-broker.service"),
    ),
    (
        "monitoring/prometheus.yml",
        include_str!("../../../../deploy/monitoring/prometheus.yml"),
    ),
    (
        "monitoring/alerts.yml",
        include_str!("../../../../deploy/monitoring/alerts.yml"),
    ),
    (
        "monitoring/grafana.json",
        include_str!("../../../../deploy/monitoring/grafana.json"),
    ),
];
const WRAPPER: &str = include_str!("../../../../deploy/wrapper");

/// Assembles the contents of the archive in `folder`.
pub(super) fn gather(folder: &Path, built: &Path, programs: &[String]) -> Result<(), String> {
    recreate_directory(folder)?;
    let library = folder.join("lib/ringmq");
    create_directory(&library)?;
    for program in programs {
        let packed = library.join(program);
        copy(&built.join(program), &packed)?;
        // Debug line tables are 90% of an executable. `strip` is installed with the linker.
        run::check("strip", &["--strip-debug", text(&packed)])?;
        let script = folder.join("bin").join(program);
        write_program(&script, WRAPPER)?;
        if !run::succeeds(text(&script), &["-h"]) {
            return Err(format!("{} -h failed", script.display()));
        }
    }
    for (path, text) in FILES {
        write(&folder.join(path), text)?;
    }
    let container = folder.join("container");
    write(
        &container.join("Dockerfile"),
        include_str!("../../../../deploy/container/Dockerfile"),
    )?;
    write_program(
        &container.join("entrypoint"),
        include_str!("../../../../deploy/container/entrypoint"),
    )?;
    let seccomp = run::workspace().join("deploy/container/seccomp.json");
    copy(&seccomp, &container.join("seccomp.json"))?;
    for file in ["README.md", "CHANGELOG.md", "LICENSE"] {
        copy(&run::workspace().join(file), &folder.join(file))?;
    }
    copy_all(&run::workspace().join("docs"), &folder.join("docs"))?;
    copy_all(&run::workspace().join("deploy/charts"), &folder.join("charts"))?;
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
