//! The environment as RocketMQ's start scripts prepare it: the installation directory, Java system properties in
//! `JAVA_OPT` and similar variables, and extra words on the command line.

mod user_home;

pub use user_home::{DataHome, HomeError, data_home};

use crate::config_table::{ConfigError, Origin, Settings};
use runtime::time_zone::{self, TimeZone};
use std::ffi::OsString;
use std::path::PathBuf;

/// The variables that pass options to RocketMQ's JVM. A later one overrides an earlier one.
pub(crate) const OPTION_VARIABLES: [&str; 5] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "JAVA_OPT",
    "JAVA_OPT_EXT",
    "_JAVA_OPTIONS",
];

type Convert = fn(&str) -> String;

/// System properties that set the default of a configuration key, with the conversion of their value.
const KEYS: [(&str, &str, Convert); 6] = [
    ("rocketmq.namesrv.addr", "namesrvAddr", str::to_owned),
    ("tls.server.mode", "tls.server.mode", str::to_ascii_lowercase),
    ("tls.config.file", "tls.config.file", str::to_owned),
    ("tls.enable", "useTLS", str::to_owned),
    (
        "rocketmq.broker.diskSpaceWarningLevelRatio",
        "diskSpaceWarningLevelRatio",
        percent,
    ),
    (
        "rocketmq.broker.diskSpaceCleanForciblyRatio",
        "diskSpaceCleanForciblyRatio",
        percent,
    ),
];

/// The prefixes of the other system properties that take effect.
const SUPPORTED: [&str; 8] = [
    "user.home",
    "user.timezone",
    "brokerLogDir",
    "tls.",
    "rocketmq.home.dir",
    "rocketmq.namesrv.domain",
    "rocketmq.acl.plain.file",
    "com.rocketmq.proxy.configPath",
];

/// Converts a fraction. Other text is kept, so that the key's check reports it.
fn percent(text: &str) -> String {
    text.parse::<f64>().map_or_else(
        |_invalid| text.to_owned(),
        |fraction| format!("{:.0}", fraction * 100.0),
    )
}

/// A `-Dname=value` option.
pub(crate) struct SystemProperty {
    pub(crate) name: String,
    pub(crate) value: String,
    variable: &'static str,
}

/// The names and values of the `-D` options in `options`. Quotes that no shell has removed, as in the list syntax of a
/// Compose file, are dropped.
pub(crate) fn parse(options: &str) -> impl Iterator<Item = (&str, &str)> {
    const QUOTES: [char; 2] = ['"', '\''];
    let words = options.split_whitespace();
    let pairs = words.filter_map(|word| word.trim_start_matches(QUOTES).strip_prefix("-D")?.split_once('='));
    pairs
        .map(|(name, value)| (name, value.trim_matches(QUOTES)))
        .filter(|(_name, value)| !value.is_empty())
}

/// All system properties, in ascending order of precedence.
pub(crate) fn properties() -> Vec<SystemProperty> {
    let mut found = Vec::new();
    for variable in OPTION_VARIABLES {
        let options = std::env::var_os(variable).unwrap_or_default();
        found.extend(parse(&options.to_string_lossy()).map(|(name, value)| SystemProperty {
            name: name.to_owned(),
            value: value.to_owned(),
            variable,
        }));
    }
    found
}

fn find(name: &str) -> Option<SystemProperty> {
    let found = properties().into_iter().rfind(|property| property.name == name);
    if found.is_some() || name != "tls.enable" {
        return found;
    }
    // As in RocketMQ, a server that enforces TLS also uses it to reach the others.
    let mode = find("tls.server.mode").filter(|mode| mode.value.eq_ignore_ascii_case("enforcing"))?;
    Some(SystemProperty {
        name: name.to_owned(),
        value: "true".to_owned(),
        ..mode
    })
}

/// The value of a system property.
#[must_use]
pub fn property(name: &str) -> Option<String> {
    find(name).map(|property| property.value)
}

/// The zone of local times: that of `-Duser.timezone`, `TZ` or the host.
#[must_use]
pub fn time_zone() -> &'static TimeZone {
    &time_zones().zone
}

/// [`time_zone`], and the other zone that a local time may be meant in.
#[must_use]
pub fn time_zones() -> &'static time_zone::Local {
    time_zone::local(|| property("user.timezone"))
}

/// The current offset of local time from UTC.
#[must_use]
pub fn utc_offset_minutes() -> i32 {
    time_zone::utc_offset_minutes(time_zone())
}

/// A non-blank environment variable, or the system property that overrides it in RocketMQ. `ROCKETMQ_HOME` defaults to
/// the unpacked archive that contains this executable.
#[must_use]
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    match name {
        "NAMESRV_ADDR" => property("rocketmq.namesrv.addr").or(value),
        "ROCKETMQ_HOME" => property("rocketmq.home.dir").or(value).or_else(installation),
        _ => value,
    }
}

/// The unpacked archive that contains the start script or this executable.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the executable is always on a real disk")]
pub fn installation() -> Option<String> {
    let home = variable("RINGMQ_INSTALLATION").or_else(|| {
        let executable = std::env::current_exe().ok()?;
        // This excludes `ringmq`, whose servers keep all their files in its data directory.
        let (home, _name) = executable.to_str()?.rsplit_once("/lib/ringmq/mq")?;
        Some(home.to_owned())
    })?;
    let conf = PathBuf::from(format!("{home}/conf"));
    (conf.is_dir() || conf.is_symlink()).then_some(home)
}

/// Sets the keys for which there is a system property. A file that is read afterwards overrides them.
///
/// # Errors
/// A value is invalid.
pub fn apply_properties(settings: &mut Settings) -> Result<(), ConfigError> {
    for (name, key, convert) in KEYS {
        let is_known = settings.all().any(|(known, _value)| known.name == key);
        if let Some(property) = find(name).filter(|_property| is_known) {
            settings.set(key, &convert(&property.value), Origin::Environment(property.variable))?;
        }
    }
    Ok(())
}

/// Logs the system properties that have no effect. Their values may be secret.
pub fn log_ignored_properties() {
    for SystemProperty { name, variable, .. } in properties() {
        let mut supported = KEYS.iter().map(|(name, ..)| *name).chain(SUPPORTED);
        if !supported.any(|prefix| name.starts_with(prefix)) {
            tracing::warn!(variable, name, "a system property has no effect: there is no JVM");
        }
    }
}

/// The path of RocketMQ's log file `NAME.log`. Returns `None` unless the program runs from an installation like
/// RocketMQ's, because elsewhere a service manager keeps the log.
#[must_use]
pub fn log_file(name: &str) -> Option<PathBuf> {
    if variable("RINGMQ_LOG_FILES").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return None;
    }
    let of_user = || variable("HOME").map(PathBuf::from).or_else(user_home::account_home);
    let home = property("user.home").map(PathBuf::from);
    let home = home.or_else(|| variable("ROCKETMQ_HOME").and_then(|_installed| of_user()))?;
    let inner = property("brokerLogDir")
        .filter(|_inner| name == "broker")
        .unwrap_or_default();
    let directory = home.join("logs/rocketmqlogs").join(inner.trim_matches('/'));
    Some(directory.join(format!("{name}.log")))
}

/// Removes RocketMQ's main class, which the start scripts add so that it appears in the process list.
pub fn without_main_class(arguments: impl IntoIterator<Item = OsString>) -> impl Iterator<Item = OsString> {
    let is_class = |word: &str| word.starts_with("org.apache.rocketmq.") && word.ends_with("Startup");
    arguments
        .into_iter()
        .filter(move |word| !word.to_str().is_some_and(is_class))
}

/// Validates a positional argument of a server. RocketMQ ignores them, so units and Compose files pass words such as
/// `start`, `&` and `KEY=VALUE`.
///
/// # Errors
/// The word shows that starting a server without it is not what the user wants.
pub fn ignored_argument(word: &str) -> Result<String, String> {
    let is_file = ["conf", ".cfg", ".ini", ".json", ".properties"]
        .iter()
        .any(|part| word.contains(part));
    match word {
        "stop" | "shutdown" | "restart" => {
            Err("this program only starts a server; fix: use mqshutdown to stop it".to_owned())
        }
        "status" => Err("this program only starts a server; fix: use mqadmin clusterList".to_owned()),
        "help" | "version" => Err(format!("expected an option; fix: use --{word}")),
        _ if word.contains('=') || !is_file => Ok(word.to_owned()),
        _ => {
            let option = if word.contains(".json") { "-pc" } else { "-c" };
            Err(format!(
                "expected an option; fix: use {option} {word} for a configuration file"
            ))
        }
    }
}

/// The warning about an [`ignored_argument`].
#[must_use]
pub fn ignored_argument_notice(word: &str) -> String {
    let fix = if word.contains('=') {
        "set it in the configuration file"
    } else {
        "remove it"
    };
    format!("argument {word} has no effect, as in RocketMQ; fix: {fix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_found_among_other_options_and_inside_quotes() {
        let found: Vec<_> = parse("\"-Da=1 -Xmx1g\n-Db='x=y' -Dflag -Dempty= -Dc=/d\"").collect();
        assert_eq!(found, [("a", "1"), ("b", "x=y"), ("c", "/d")]);
    }

    #[test]
    fn only_harmless_words_are_ignored() {
        for word in ["start", "&", ">", "/dev/null", "2>&1", "configStorePath=/a"] {
            assert_eq!(ignored_argument(word).as_deref(), Ok(word));
        }
        for (word, fix) in [("stop", "mqshutdown"), ("a.properties", "-c a."), ("a.json", "-pc a.")] {
            assert!(ignored_argument(word).unwrap_err().contains(fix), "{word}");
        }
    }
}
