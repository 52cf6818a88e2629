//! Loads a configuration from defaults, environment, file, overrides and command line. Later sources take precedence.

use crate::finding::{Finding, Severity};
use crate::machine_defaults::Machine;
use crate::obsolete_keys::OBSOLETE;
use crate::used_keys::BrokerConfig;
use crate::{rules, table};
use engine::store_files::STORE_JSON;
use remoting::config_file::Overrides;
use remoting::config_table::{ConfigError, Key, Notice, NoticeKind, Origin, Settings};
use remoting::environment::data_home;
use std::path::Path;

/// The sources of configuration values.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    /// The path and contents of the `-c` file.
    pub file: Option<(&'a Path, &'a [u8])>,
    /// Command-line options that set keys, as (option, key, value).
    pub options: &'a [(&'static str, &'static str, &'a str)],
    /// The host properties that some defaults depend on.
    pub machine: &'a Machine,
}

impl BrokerConfig {
    /// Loads and validates a configuration, and returns it with its notices and warnings. Checks that inspect the host
    /// are in `preflight`.
    ///
    /// # Errors
    /// All findings, if at least one prevents startup.
    pub fn load(sources: &Sources<'_>) -> Result<(BrokerConfig, Vec<Finding>), Vec<Finding>> {
        BrokerConfig::load_overridden(sources, &Overrides::default())
    }

    /// Like [`BrokerConfig::load`], but also finds the store on the disk, and applies the runtime updates that were saved
    /// there because the configuration file was read-only.
    ///
    /// # Errors
    /// [`BrokerConfig::load`] fails, the path of the store is in doubt, or the overrides cannot be read.
    pub async fn load_with_overrides(sources: &Sources<'_>) -> Result<(BrokerConfig, Vec<Finding>), Vec<Finding>> {
        let (mut machine, mut warnings) = (sources.machine.clone(), Vec::new());
        let mut located = locate(sources);
        if located
            .as_ref()
            .is_some_and(|config| !config.is_set("storePathRootDir"))
        {
            let home = data_home(&machine.home, "storePathRootDir", &format!("store/{STORE_JSON}")).await;
            let home =
                home.map_err(|error| vec![Finding::new(Severity::Stop, &error).temporary_if(error.is_temporary())])?;
            machine.home = home.path;
            warnings.extend(home.warning);
            located = locate(&Sources {
                machine: &machine,
                ..*sources
            });
        }
        if let Some(config) = &located {
            let checked = config.settings.check_literal_paths().await;
            warnings.extend(checked.map_err(|error| vec![stop(error)])?);
        }
        let overrides = match located.and_then(|config| config.file()) {
            Some(file) => file.read_overrides().await.map_err(|error| {
                let is_temporary = runtime::mounts::is_temporary(&file.overrides, &error);
                let fix = match is_temporary {
                    true => "mount its disk, or correct storePathRootDir",
                    false => "run as the broker's user, or correct or delete that file",
                };
                vec![Finding::new(Severity::Stop, format_args!("{error}; fix: {fix}")).temporary_if(is_temporary)]
            })?,
            None => Overrides::default(),
        };
        let sources = Sources {
            machine: &machine,
            ..*sources
        };
        let (config, mut findings) = BrokerConfig::load_overridden(&sources, &overrides)?;
        findings.extend(warnings.iter().map(|text| Finding::new(Severity::Warning, text)));
        Ok((config, findings))
    }

    fn load_overridden(
        sources: &Sources<'_>,
        overrides: &Overrides,
    ) -> Result<(BrokerConfig, Vec<Finding>), Vec<Finding>> {
        let mut findings = Vec::new();
        let config = read(sources, overrides, &mut findings).and_then(|settings| finish(settings, &mut findings));
        match config {
            Some(config) if !stops(&findings) => Ok((config, findings)),
            _ => Err(findings),
        }
    }
}

/// Loads a configuration to find its store. Without its overrides, it may break a rule.
fn locate(sources: &Sources<'_>) -> Option<BrokerConfig> {
    finish(read(sources, &Overrides::default(), &mut Vec::new())?, &mut Vec::new())
}

fn stops(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.severity == Severity::Stop)
}

fn read(sources: &Sources<'_>, overrides: &Overrides, findings: &mut Vec<Finding>) -> Option<Settings> {
    let mut errors = Vec::new();
    let mut settings = table().defaults();
    errors.extend(sources.machine.set_defaults(&mut settings).err());
    if let Some((path, bytes)) = sources.file {
        let file = path.display().to_string();
        match settings.read_file(&file, bytes) {
            Ok(notices) => findings.extend(notices.into_iter().map(finding_of)),
            Err(found) => errors.extend(found),
        }
        errors.extend(overrides.apply(&mut settings).err());
        errors.extend(settings.set("brokerConfigPath", &file, Origin::Argument("-c")).err());
    }
    for (option, key, value) in sources.options {
        errors.extend(settings.set(key, value, Origin::Argument(option)).err());
    }
    findings.extend(combine(errors));
    (!stops(findings)).then_some(settings)
}

/// Converts a notice to a finding. An obsolete key produces a warning, because the user expects behaviour that RocketMQ
/// does not have either, such as separate paths for a slave.
fn finding_of(notice: Notice) -> Finding {
    let is_about = |key: &Key| {
        notice
            .text
            .strip_prefix(key.name)
            .is_some_and(|rest| rest.starts_with(" in "))
    };
    match notice.kind {
        NoticeKind::UnknownKey | NoticeKind::InvalidValue => Finding::new(Severity::Warning, notice).failing_check(),
        NoticeKind::Information if !OBSOLETE.iter().any(is_about) => Finding::new(Severity::Notice, notice),
        NoticeKind::Information | NoticeKind::Warning => Finding::new(Severity::Warning, notice),
    }
}

/// Fills in derived values and applies the rules that span several keys.
fn finish(mut settings: Settings, findings: &mut Vec<Finding>) -> Option<BrokerConfig> {
    // No client could connect to another address of the host.
    let bound = settings.text("bindAddress").parse::<std::net::IpAddr>().ok();
    if let Some(bound) =
        bound.filter(|bound| !bound.is_unspecified() && *settings.origin("brokerIP1") == Origin::Default)
    {
        findings.extend(
            settings
                .set("brokerIP1", &bound.to_string(), Origin::Default)
                .err()
                .map(stop),
        );
    }
    if settings.text("brokerIP2").is_empty() {
        let address = settings.text("brokerIP1").to_owned();
        findings.extend(settings.set("brokerIP2", &address, Origin::Default).err().map(stop));
    }
    let ha_port = settings.int("listenPort").saturating_add(1);
    if settings.int("haListenPort") == 0 && ha_port <= i64::from(u16::MAX) {
        let port = ha_port.to_string();
        findings.extend(settings.set("haListenPort", &port, Origin::Default).err().map(stop));
    }
    if settings.bool("enableDLegerCommitLog") {
        findings.extend(apply_dledger_defaults(&mut settings).err().map(stop));
    }
    for key in ["storePathRootDir", "storePathCommitLog", "readOnlyCommitLogStorePaths"] {
        findings.extend(expand_path(&mut settings, key).err().map(stop));
    }
    let config = match BrokerConfig::from_settings(settings) {
        Ok(config) => config,
        Err(key) => {
            findings.push(Finding::new(
                Severity::Stop,
                format_args!("{key} has a value that does not fit its field's type"),
            ));
            return None;
        }
    };
    findings.extend(rules::check(&config));
    Some(config)
}

/// Sets the keys that enableDLegerCommitLog implies. The group assigns broker IDs, and any member can be the first
/// master.
fn apply_dledger_defaults(settings: &mut Settings) -> Result<(), ConfigError> {
    let addresses = settings.text("dLegerPeers").split(';');
    let addresses = addresses.filter_map(|peer| peer.trim().split_once('-'));
    let addresses: Vec<&str> = addresses.map(|(_name, address)| address).collect();
    let addresses = addresses.join(";");
    let origin = settings.origin("enableDLegerCommitLog").clone();
    for (key, value) in [
        ("enableControllerMode", "true"),
        ("controllerAddr", &addresses),
        ("brokerId", "-1"),
        ("brokerRole", "SLAVE"),
    ] {
        let _notice = settings.set(key, value, origin.clone())?;
    }
    Ok(())
}

/// Expands `~` and variables in a path. RocketMQ would create a directory named `~`, which is never intended.
fn expand_path(settings: &mut Settings, key: &str) -> Result<(), ConfigError> {
    let (text, origin) = (settings.text(key).to_owned(), settings.origin(key).clone());
    let parts = match key {
        "storePathRootDir" => vec![text.as_str()],
        _ => text.split(',').map(str::trim).collect(),
    };
    let mut expanded = Vec::new();
    for part in parts.into_iter().filter(|part| !part.is_empty()) {
        settings.set(key, part, origin.clone())?;
        expanded.extend(settings.path(key, |name| std::env::var(name).ok())?);
    }
    if !expanded.is_empty() {
        settings.set(key, &expanded.join(","), origin)?;
    }
    Ok(())
}

fn stop(error: ConfigError) -> Finding {
    let is_temporary = error.is_temporary();
    Finding::new(Severity::Stop, error).temporary_if(is_temporary)
}

/// Converts errors to findings. All keys of unimplemented features are merged into one finding, which starts with the
/// key that enables the feature.
fn combine(errors: Vec<ConfigError>) -> Vec<Finding> {
    let (mut unsupported, other): (Vec<ConfigError>, Vec<ConfigError>) = errors
        .into_iter()
        .partition(|error| matches!(error, ConfigError::Unsupported { .. }));
    unsupported.sort_by_key(|error| match error {
        ConfigError::Unsupported { key, .. } => PRIMARY_KEYS
            .iter()
            .position(|primary| primary == key)
            .unwrap_or(PRIMARY_KEYS.len()),
        _ => PRIMARY_KEYS.len(),
    });
    let mut unsupported = unsupported.into_iter();
    let Some(first) = unsupported.next() else {
        return other.into_iter().map(stop).collect();
    };
    let rest: Vec<String> = unsupported
        .filter_map(|error| match error {
            ConfigError::Unsupported { key, value, origin, .. } => Some(format!("{key}={value} in {origin}")),
            _ => None,
        })
        .collect();
    let mut text = first.to_string();
    if !rest.is_empty() {
        text.push_str("; also unsupported: ");
        text.push_str(&rest.join(", "));
    }
    std::iter::once(Finding::new(Severity::Stop, text))
        .chain(other.into_iter().map(stop))
        .collect()
}

/// The keys that enable an unimplemented feature, the most informative first.
const PRIMARY_KEYS: [&str; 2] = ["brokerConfigPaths", "isBrokerContainer"];
