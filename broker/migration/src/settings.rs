//! What the configuration and version of a running Apache broker imply for a live copy.

use crate::{Loss, Plan, TableSettings};
use protocol::version::Version;

/// Settings under which some state is stored where replication cannot read it.
const SETTINGS: &[(&str, &str, Loss)] = &[
    ("popConsumerKVServiceInit", "true", Loss::RocksDbPops),
    ("popConsumerKVServiceEnable", "true", Loss::RocksDbPops),
];

/// Adds the losses that a master's settings imply.
pub fn check_settings<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>, plan: &mut Plan) {
    let settings: Vec<_> = settings.into_iter().collect();
    TableSettings::of(settings.iter().copied()).check(plan);
    for (key, value) in settings {
        let (key, value) = (key.trim(), value.trim());
        let listed = SETTINGS
            .iter()
            .find(|(name, risky, _loss)| *name == key && value.eq_ignore_ascii_case(risky));
        let is_plugin = key == "messageStorePlugIn" && !value.is_empty();
        if let Some(loss) = listed.map(|row| row.2).or(is_plugin.then_some(Loss::StoragePlugin)) {
            plan.loses(loss, None, format!("the master has {key}={value}"));
        }
    }
}

/// Adds a loss if the master's `brokerVersionDesc`, such as `V5_5_0`, is of a later feature release than the known one.
pub fn check_version(name: &str, plan: &mut Plan) {
    let release = |name: &str| {
        let mut numbers = name.strip_prefix('V')?.split('_').map(str::parse::<u32>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    if release(name).is_none_or(|found| Some(found) > release(Version::CURRENT_NAME)) {
        plan.loses(Loss::NewerVersion, None, format!("the master's version is {name}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(check: impl FnOnce(&mut Plan)) -> Option<String> {
        let mut plan = Plan::default();
        check(&mut plan);
        plan.check(&[], "").err().map(|refusal| refusal.names())
    }

    #[test]
    fn a_storage_plugin_is_refused() {
        let with = |value| refused(|plan| check_settings([("messageStorePlugIn", value)], plan));
        assert_eq!(with(""), None);
        assert_eq!(with("org.example.Tiered").as_deref(), Some("storage-plugin"));
    }

    #[test]
    fn only_later_feature_releases_are_refused() {
        let of = |name| refused(|plan| check_version(name, plan));
        for name in ["V4_9_8", "V5_1_4", "V5_5_0", "V5_5_3_SNAPSHOT"] {
            assert_eq!(of(name), None, "{name}");
        }
        for name in ["V5_6_0", "V5_10_0", "V6_0_0", "HIGHER_VERSION"] {
            assert_eq!(of(name).as_deref(), Some("newer-version"), "{name}");
        }
    }
}
