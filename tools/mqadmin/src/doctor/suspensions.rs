//! Lists the paused groups and the excluded clients. Each master decides by its own copy of a group.

use super::collect::Snapshot;
use super::{Finding, info, warning};
use crate::replica_groups::some_of;
use protocol::suspension::Suspension;
use protocol::user_text::shell_word;
use std::collections::BTreeSet;

/// What one master that has the group knows.
pub(super) struct OnMaster<'a> {
    pub(super) cluster: &'a str,
    pub(super) name: &'a str,
    pub(super) suspension: &'a Suspension,
}

pub(super) fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let (mut findings, none) = (Vec::new(), Suspension::default());
    for masters in snapshot.complete_masters().into_values() {
        let groups = masters.iter().flat_map(|(_master, state)| state.suspensions.keys());
        for group in BTreeSet::from_iter(groups) {
            let hosts = masters.iter().filter_map(|(master, state)| {
                let of_others = || state.is_fifo.contains_key(group).then_some(&none);
                Some(OnMaster {
                    cluster: &master.cluster,
                    name: &master.name,
                    suspension: state.suspensions.get(group).or_else(of_others)?,
                })
            });
            findings.extend(of_group(group, &Vec::from_iter(hosts)));
        }
    }
    findings
}

/// The findings of one group, for each of the masters' clusters.
pub(super) fn of_group(group: &str, masters: &[OnMaster<'_>]) -> Vec<Finding> {
    let (about, mut findings) = (format!("consumer group {group}"), Vec::new());
    for cluster in BTreeSet::from_iter(masters.iter().map(|master| master.cluster)) {
        let masters = || masters.iter().filter(|master| master.cluster == cluster);
        let command = |verb: &str| {
            format!(
                "mqadmin group {verb} -c {} -g {}",
                shell_word(cluster),
                shell_word(group)
            )
        };
        let paused = masters().filter(|master| master.suspension.is_paused);
        let paused = Vec::from_iter(paused.map(|master| master.name));
        if !paused.is_empty() {
            let (names, command) = (some_of(&paused), command("resume"));
            let cause = format!("it is paused on {names}, and gets no messages there");
            let fix = format!("before its messages expire or fill the disk, resume it with `{command}`");
            let finding = warning("consumer_group_paused", &about, cause, fix);
            findings.push(finding.with("masters", names).with("command", command));
        }
        let excluded: BTreeSet<&String> = masters().flat_map(|master| &master.suspension.excluded).collect();
        if !excluded.is_empty() {
            let clients = some_of(&Vec::from_iter(excluded.iter().map(|id| id.as_str())));
            let command = format!("{} --all", command("include"));
            let cause = format!("these clients are excluded while it has another one: {clients}");
            let fix = format!("once they have recovered or were restarted, run `{command}`");
            let finding = info("consumer_group_clients_excluded", &about, cause, fix);
            findings.push(finding.with("clients", clients).with("command", command));
        }
        let lacking = masters().filter(|master| {
            master.suspension.is_paused == paused.is_empty() || master.suspension.excluded.len() < excluded.len()
        });
        let lacking = Vec::from_iter(lacking.map(|master| master.name));
        if !lacking.is_empty() {
            let names = some_of(&lacking);
            let cause = format!("a pause or an exclusion that other masters have is missing on {names}");
            let fix = "repeat the last `mqadmin group pause`, resume, exclude or include";
            findings.push(warning("consumer_group_suspension_differs", &about, cause, fix).with("masters", names));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_that_has_missed_a_change_is_named() {
        let suspension = |is_paused, ids: &[&str]| Suspension {
            is_paused,
            excluded: ids.iter().map(|id| (*id).to_owned()).collect(),
        };
        let found = |one: Suspension, other: Suspension| {
            let masters = [("a", &one), ("b", &other)].map(|(name, suspension)| OnMaster {
                cluster: "c",
                name,
                suspension,
            });
            let findings = of_group("g", &masters).into_iter();
            Vec::from_iter(
                findings.map(|one| (&one.code["consumer_group_".len()..], one.fields.get("masters").cloned())),
            )
        };
        let on = |names: &str| Some(names.to_owned());
        assert_eq!(found(suspension(false, &[]), suspension(false, &[])), []);
        assert_eq!(
            found(suspension(true, &[]), suspension(true, &[])),
            [("paused", on("a, b"))]
        );
        assert_eq!(
            found(suspension(true, &[]), suspension(false, &[])),
            [("paused", on("a")), ("suspension_differs", on("b"))]
        );
        assert_eq!(
            found(suspension(false, &["x"]), suspension(false, &["x", "y"])),
            [("clients_excluded", None), ("suspension_differs", on("a"))]
        );
    }
}
