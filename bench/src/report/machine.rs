//! The environment of a run: hardware, kernel, the commit of this tool and the broker versions.

use crate::load::channel;
use client::Admin;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs;

/// The Git commit from which this tool was built.
pub const COMMIT: &str = env!("MQBENCH_COMMIT");

/// The machine that the generator runs on.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Machine {
    /// The CPU model name.
    pub processor: String,
    /// CPUs that this process may use.
    pub cpus: usize,
    /// Memory size, or 0 if it cannot be detected.
    pub memory_bytes: u64,
    /// Name and release of the kernel.
    pub kernel: String,
    /// Instruction set.
    pub architecture: &'static str,
}

impl Machine {
    /// Inspects the local machine.
    #[must_use]
    pub fn here() -> Machine {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Machine {
            processor: processor(&read("/proc/cpuinfo")),
            cpus: runtime::core::allowed_cpus().len(),
            memory_bytes: runtime::machine::memory().unwrap_or(0),
            kernel: format!("Linux {}", read("/proc/sys/kernel/osrelease").trim()),
            architecture: std::env::consts::ARCH,
        }
    }
}

fn processor(cpuinfo: &str) -> String {
    let name = cpuinfo.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == "model name").then(|| value.trim().to_owned())
    });
    name.unwrap_or_else(|| "unknown".to_owned())
}

/// Returns the version of each master by its address. Masters that do not report a version are skipped.
#[must_use]
pub fn brokers(namesrv: &str) -> BTreeMap<String, String> {
    let result = runtime::core::run_here(&crate::load::plan::no_files(), async {
        let mut versions = BTreeMap::new();
        let Ok(client) = channel::client(namesrv) else {
            return versions;
        };
        let admin = Admin::new(&client);
        let Ok(cluster) = admin.cluster_info().await else {
            return versions;
        };
        let brokers = cluster.broker_addr_table.values();
        for master in brokers.filter_map(|broker| broker.broker_addrs.get(&0)) {
            if let Some(version) = admin.runtime_info(master).await.ok().and_then(version_of) {
                versions.insert(master.clone(), version);
            }
        }
        versions
    });
    result.unwrap_or_default()
}

fn version_of(mut runtime_info: BTreeMap<String, String>) -> Option<String> {
    runtime_info.remove("brokerVersionDesc")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_cpus_and_a_kernel() {
        let machine = Machine::here();
        assert!(machine.cpus > 0 && machine.kernel.len() > "Linux ".len(), "{machine:?}");
    }

    #[test]
    fn the_processor_name_comes_from_cpuinfo() {
        assert_eq!(
            processor("processor\t: 0\nmodel name\t: Fast One @ 3 GHz\n"),
            "Fast One @ 3 GHz"
        );
        assert_eq!(processor("processor : 0"), "unknown");
    }
}
