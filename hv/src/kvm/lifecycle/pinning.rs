//! Pins a guest to CPUs of the node (`cpu_mask`) before its first instruction.

use std::path::PathBuf;
use std::time::Duration;

use gantry_host::{Command, CommandError, may_execute};
use gantry_model::params::{CpuMask, CpuSet, KvmParams};

use super::watch::AttachedGuest;
use crate::error::HvError;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::machine::{CpuInfoFast, QueryCpusFast};

/// The path of taskset on Debian.
const TASKSET: &str = "/usr/bin/taskset";

/// Timeout for taskset, which makes a single system call.
const TASKSET_TIMEOUT: Duration = Duration::from_secs(10);

impl KvmHypervisor {
    /// Pins the threads of a guest to the CPUs in its `cpu_mask`.
    pub(crate) async fn pin_cpus(
        &self,
        attached: &AttachedGuest,
        params: &KvmParams,
    ) -> Result<(), HvError> {
        match CpuMask::parse(&params.cpu_mask) {
            Ok(CpuMask::Guest(set)) => {
                self.set_affinity(attached, &set, attached.process().pid, true).await
            }
            Ok(CpuMask::PerCpu(sets)) => {
                if sets.iter().all(|set| *set == CpuSet::All) {
                    return Ok(());
                }
                let threads = cpu_threads(attached.execute(QueryCpusFast).await?);
                for (cpu_idx, set) in sets.iter().enumerate() {
                    if let Some(thread) = threads.get(cpu_idx) {
                        self.set_affinity(attached, set, *thread, false).await?;
                    }
                }
                Ok(())
            }
            // The mask was validated before the start.
            Err(_) => Ok(()),
        }
    }

    async fn set_affinity(
        &self,
        attached: &AttachedGuest,
        set: &CpuSet,
        thread: u32,
        all_threads: bool,
    ) -> Result<(), HvError> {
        let Some(cpus) = set.to_taskset_list() else { return Ok(()) };
        let program = PathBuf::from(TASKSET);
        if !may_execute(&program) {
            return Err(HvError::ProgramMissing { program, package: "util-linux" });
        }
        let mut command = Command::new(program).timeout(TASKSET_TIMEOUT);
        if all_threads {
            command = command.arg("-a");
        }
        command = command.args(["-c", "-p", &cpus, &thread.to_string()]);
        let to_error = |source: CommandError| HvError::Pinning {
            instance: attached.instance(),
            cpus: cpus.clone(),
            source: Box::new(source),
        };
        self.config.runner.run(command).await.map(|_| ()).map_err(to_error)
    }
}

/// Returns the thread ids from a `query-cpus-fast` reply, ordered by vCPU index.
fn cpu_threads(mut cpus: Vec<CpuInfoFast>) -> Vec<u32> {
    cpus.sort_by_key(|cpu| cpu.cpu_index);
    cpus.iter().map(|cpu| cpu.thread_id).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn threads_are_in_the_order_of_the_cpus() {
        let reply = json!([
            {"cpu-index": 1, "thread-id": 71, "qom-path": "/x"},
            {"cpu-index": 0, "thread-id": 70, "qom-path": "/y"},
        ]);
        assert_eq!(cpu_threads(serde_json::from_value(reply).expect("valid")), [70, 71]);
    }

    #[test]
    fn reply_without_thread_ids_is_rejected() {
        for reply in [json!([{"cpu-index": 2, "qom-path": "/x"}]), json!(null)] {
            assert!(serde_json::from_value::<Vec<CpuInfoFast>>(reply).is_err());
        }
    }
}
