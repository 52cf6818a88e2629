//! Generates deployment files for a production host: systemd units, or a compose file with its seccomp profile.
//!
//! The configuration files are the same as for `up`: written once, then only checked. The units and the compose file
//! are regenerated each time. Nothing is started or downloaded.

use crate::Failure;
use crate::cluster;
use crate::layout::{Kind, Layout, Placement, Planned};
use crate::services::STOP_LIMIT_S;
use broker::startup::start::print_output;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Writes a systemd unit for each service.
///
/// # Errors
/// The configuration is invalid, or a file cannot be written.
pub(crate) fn systemd(layout: Layout, placement: &Placement, directory: &Path) -> Result<(), Failure> {
    let services = cluster::prepare(layout, placement)?;
    let program = program()?;
    let mut names = Vec::new();
    for service in &services {
        let name = format!("ringmq-{}.service", service.name);
        write(directory, &name, &unit(service, &services, &program))?;
        names.push(name);
    }
    print_output(&format!(
        "{} units are in {}. Next:\n  systemctl link {}/*.service\n  systemctl enable --now {}\n",
        names.len(),
        directory.display(),
        directory.display(),
        names.join(" ")
    ));
    Ok(())
}

/// Writes a compose file and its seccomp profile.
///
/// # Errors
/// Same as [`systemd`].
pub(crate) fn compose(layout: Layout, placement: &Placement, directory: &Path) -> Result<(), Failure> {
    let services = cluster::prepare(layout, placement)?;
    write(
        directory,
        "seccomp.json",
        include_str!("../../deploy/container/seccomp.json"),
    )?;
    let directory = directory.canonicalize().unwrap_or_else(|_error| directory.to_owned());
    let host = HostSettings {
        program: program()?,
        seccomp: directory.join("seccomp.json"),
        user: rustix::process::geteuid().as_raw(),
        group: rustix::process::getegid().as_raw(),
    };
    write(&directory, "compose.yaml", &compose_file(&services, &host))?;
    let directory = directory.display();
    print_output(&format!(
        "compose.yaml and seccomp.json are in {directory}. Next:\n  docker compose -f {directory}/compose.yaml up -d\n"
    ));
    Ok(())
}

/// Host settings shared by all containers.
struct HostSettings {
    program: PathBuf,
    /// Path of the seccomp profile. It is absolute, because not every Compose version resolves relative paths against
    /// the compose file.
    seccomp: PathBuf,
    /// The user that owns the data. The container's root user has no capabilities, so it could not write to the data.
    user: u32,
    group: u32,
}

fn program() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|error| format!("failed to determine the path of this executable: {error}"))
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), String> {
    let path = directory.join(name);
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(&path, text))
        .map_err(|error| format!("failed to write {}: {error}", path.display()))
}

fn subcommand(kind: Kind) -> &'static str {
    kind.serve_arguments()[0]
}

fn description(service: &Planned) -> String {
    format!("RingMQ {} {}", service.kind.label(), service.name)
}

/// Returns the services that must start before this one: for a broker, the name servers.
fn dependencies(service: &Planned, services: &[Planned]) -> Vec<String> {
    let names = services.iter().filter(|other| other.kind == Kind::NameServer);
    match service.kind {
        Kind::NameServer => Vec::new(),
        Kind::Master | Kind::Slave | Kind::Proxy => names.map(|other| other.name.clone()).collect(),
    }
}

fn unit(service: &Planned, services: &[Planned], program: &Path) -> String {
    let folder = service.folder.display();
    let mut after = "network-online.target".to_owned();
    for name in dependencies(service, services) {
        // Writing to a string cannot fail.
        let _written = write!(after, " ringmq-{name}.service");
    }
    format!(
        "[Unit]\n\
         Description={}\n\
         Wants=network-online.target\n\
         After={after}\n\
         RequiresMountsFor={}\n\
         StartLimitIntervalSec=0\n\
         \n\
         [Service]\n\
         Type=notify\n\
         ExecStart={} serve {} -c {}\n\
         WorkingDirectory={folder}\n\
         Restart=always\n\
         RestartSec=1\n\
         # Restarting does not fix invalid arguments or an invalid configuration.\n\
         RestartPreventExitStatus=2 253\n\
         # Startup can take long: a slave waits for its master, and a large store needs recovery.\n\
         TimeoutStartSec=infinity\n\
         TimeoutStopSec={STOP_LIMIT_S}\n\
         LimitNOFILE=655350\n\
         LimitMEMLOCK=infinity\n\
         LimitCORE=infinity\n\
         OOMScoreAdjust=-500\n\
         NoNewPrivileges=yes\n\
         PrivateTmp=yes\n\
         ProtectSystem=strict\n\
         ReadWritePaths={}\n\
         \n\
         [Install]\n\
         WantedBy=multi-user.target\n",
        description(service),
        quoted(&service.folder),
        quoted(program),
        subcommand(service.kind),
        quoted(&service.configuration_file()),
        quoted(&service.folder),
    )
}

/// Quotes a path as one argument of a unit's command line.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string().replace('%', "%%");
    if text.contains([' ', '\t', '"', '\\', '$', ';']) {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "$$");
        return format!("\"{escaped}\"");
    }
    text
}

fn compose_file(services: &[Planned], host: &HostSettings) -> String {
    let mut text = "# Written by `ringmq up --compose`. The image needs only a C library: the binary is mounted from this host.\nservices:\n".to_owned();
    for service in services {
        let (folder, file) = (yaml(&service.folder), yaml(&service.configuration_file()));
        let _written = write!(
            text,
            "  {}:\n    image: debian:stable-slim\n    # Routes advertise this host's addresses, so a bridge network cannot be used.\n    network_mode: host\n\
             \x20   command: [/usr/local/bin/ringmq, serve, {}, -c, {file}]\n    volumes:\n\
             \x20     - {{type: bind, source: {}, target: /usr/local/bin/ringmq, read_only: true}}\n\
             \x20     - {{type: bind, source: {folder}, target: {folder}}}\n    read_only: true\n    user: \"{}:{}\"\n    cap_drop: [ALL]\n\
             \x20   security_opt: [{}, \"no-new-privileges:true\"]\n\
             \x20   ulimits: {{nofile: {{soft: 655350, hard: 655350}}, memlock: -1}}\n\
             \x20   restart: unless-stopped\n    stop_grace_period: {STOP_LIMIT_S}s\n",
            service.name,
            subcommand(service.kind),
            yaml(&host.program),
            host.user,
            host.group,
            yaml(Path::new(&format!("seccomp={}", host.seccomp.display()))),
        );
        let dependencies = dependencies(service, services);
        if !dependencies.is_empty() {
            let _written = writeln!(text, "    depends_on: [{}]", dependencies.join(", "));
        }
    }
    text
}

/// Quotes a path for a compose file. JSON strings are valid YAML, and `$` is doubled to prevent variable expansion.
fn yaml(path: &Path) -> String {
    serde_json::Value::from(path.display().to_string().replace('$', "$$")).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With all capabilities dropped, a container's root user cannot write to another user's files.
    #[test]
    fn a_container_runs_as_the_owner_of_its_data_under_the_profile_beside_the_file() {
        let host = HostSettings {
            program: PathBuf::from("/opt/ringmq"),
            seccomp: PathBuf::from("/srv/c d/seccomp.json"),
            user: 1000,
            group: 100,
        };
        let service = Planned {
            name: "namesrv-1".to_owned(),
            kind: Kind::NameServer,
            folder: PathBuf::from("/srv/data"),
            configuration: String::new(),
        };
        let text = compose_file(&[service], &host);
        assert!(text.contains("\n    user: \"1000:100\"\n"), "{text}");
        assert!(
            text.contains("security_opt: [\"seccomp=/srv/c d/seccomp.json\", "),
            "{text}"
        );
    }

    #[test]
    fn every_stop_timeout_outlasts_a_graceful_stop() {
        let wait = broker::config::table().find("shutdownWaitTimeSeconds").unwrap();
        assert!(STOP_LIMIT_S >= wait.default.parse::<u64>().unwrap() + 50);
        let unit = include_str!("../../deploy/systemd/ringmq-broker.service");
        assert!(unit.contains(&format!("\nTimeoutStopSec={STOP_LIMIT_S}\n")));
        for compose in [
            include_str!("../../deploy/container/compose.yaml"),
            include_str!("../../deploy/container/compose-2m2s.yaml"),
        ] {
            assert!(compose.contains(&format!(" stop_grace_period: {STOP_LIMIT_S}s\n")));
        }
    }

    #[test]
    fn a_path_with_blanks_stays_one_word() {
        assert_eq!(quoted(Path::new("/a/b")), "/a/b");
        assert_eq!(quoted(Path::new("/a b/100%")), "\"/a b/100%%\"");
        assert_eq!(quoted(Path::new("/a\"$b")), "\"/a\\\"$$b\"");
        assert_eq!(yaml(Path::new("/a \"$b")), "\"/a \\\"$$b\"");
    }
}
