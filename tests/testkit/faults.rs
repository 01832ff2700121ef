//! Fault injection for the machines and the network of a simulated cluster.
//!
//! A fault lasts until the test or the simulation ends it, either with the matching method or by
//! restarting the machine.

use std::time::Duration;

use gantry_node::CrashSpec;
use gantry_runtime::ActorInfo;
use gantry_sim::fake_backend_name;
use gantry_store::Leadership;
use gantry_wire::ActorPath;
use tokio::task::JoinHandle;

use crate::{MachineNumber, SimCluster};

/// How long [`SimCluster::freeze_after`] stops a daemon: longer than an election takes.
const FREEZE_DURATION: Duration = Duration::from_secs(3);

impl SimCluster {
    /// Drops all packets between two machines.
    pub fn partition(&self, first: MachineNumber, second: MachineNumber) {
        self.environment.network.partition(self.machine(first).id(), self.machine(second).id());
    }

    /// Drops the packets from `from` to `to`, but not those in the other direction.
    pub fn partition_one_way(&self, from: MachineNumber, to: MachineNumber) {
        self.environment.network.partition_one_way(self.machine(from).id(), self.machine(to).id());
    }

    /// Ends a partition.
    pub fn heal(&self, first: MachineNumber, second: MachineNumber) {
        self.environment.network.heal(self.machine(first).id(), self.machine(second).id());
    }

    /// Drops all packets to and from a machine.
    pub fn isolate(&self, machine: MachineNumber) {
        self.environment.network.isolate(self.machine(machine).id());
    }

    /// Ends a machine's isolation. Partitions remain.
    pub fn rejoin(&self, machine: MachineNumber) {
        self.environment.network.rejoin(self.machine(machine).id());
    }

    /// Delays every packet by `latency`, as overloaded hosts do.
    pub fn set_latency(&self, latency: Duration) {
        self.environment.network.set_latency(latency);
    }

    /// Pauses a daemon for three seconds, starting after `after`, from a background task.
    ///
    /// # Panics
    /// If the machine is not running.
    pub fn freeze_after(&self, machine: MachineNumber, after: Duration) -> JoinHandle<()> {
        let network = self.environment.network.clone();
        let id = self.machine(machine).id();
        let running = self.machine(machine).running.as_ref().expect("it was started");
        let sim = running.power.sim.clone();
        gantry_tasks::spawn_once(async move {
            tokio::time::sleep(after).await;
            sim.pause();
            network.isolate(id);
            tokio::time::sleep(FREEZE_DURATION).await;
            sim.resume();
            network.rejoin(id);
        })
    }

    /// Pauses the daemon, as SIGSTOP or a debugger would. Its guests keep running.
    pub fn pause(&self, machine: MachineNumber) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.pause();
            self.isolate(machine);
        }
    }

    /// Resumes a paused daemon. Its timers fire late.
    pub fn resume(&self, machine: MachineNumber) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.resume();
        }
        self.rejoin(machine);
    }

    /// Cuts the power of a machine, which also kills its guests. With a `tear_seed`, a random
    /// subset of the unflushed sectors survives.
    ///
    /// # Panics
    /// If the fake hypervisor or storage cannot be updated.
    pub async fn lose_power(&mut self, machine: MachineNumber, tear_seed: Option<u64>) {
        if let Some(running) = &self.machine(machine).running {
            running.power.cut_torn(tear_seed);
        }
        self.crash(machine);
        self.oob_management().mark_powered_off(self.machine(machine).name.as_str());
        let name = fake_backend_name(self.machine(machine).name.as_str());
        self.guests().cut_power(&name).await.expect("a store in memory");
        self.disks().cut_power(&name).await.expect("a store in memory");
    }

    /// Sets how long each flush of a machine's log takes.
    pub fn set_flush_duration(&self, machine: MachineNumber, duration: Duration) {
        self.machine(machine).set_flush_delay(duration);
    }

    /// Makes a machine's log disk fill up after `bytes` more bytes. `None` removes the limit.
    pub fn fill_log_disk(&self, machine: MachineNumber, bytes: Option<u64>) {
        self.machine(machine).fill_log_disk(bytes);
    }

    /// Moves a machine's wall clock forward or backward.
    pub fn jump_clock(&self, machine: MachineNumber, offset_us: i64) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.jump_clock(offset_us);
        }
    }

    /// Makes a machine's node agent crash once, at this point of a node call.
    pub fn crash_agent_at(&self, machine: MachineNumber, spec: CrashSpec) {
        self.machine(machine).crash_agent_at(spec);
    }

    /// Cancels a crash that [`Self::crash_agent_at`] has planned.
    pub fn cancel_agent_crash(&self, machine: MachineNumber) {
        self.machine(machine).cancel_agent_crash();
    }

    /// The actors of a machine, sorted by path. A machine that is down has none.
    #[must_use]
    pub fn list_actors(&self, machine: MachineNumber) -> Vec<ActorInfo> {
        if self.is_down(machine) { Vec::new() } else { self.system(machine).actors() }
    }

    /// Makes an actor fail, as a panic would. Returns `false` if the machine has no such actor.
    #[must_use]
    pub fn kill_actor(&self, machine: MachineNumber, path: &ActorPath) -> bool {
        !self.is_down(machine) && self.system(machine).kill(path)
    }

    /// The number of master terms that the monitor has seen.
    #[must_use]
    pub fn n_terms(&self) -> u64 {
        self.monitor.n_terms()
    }

    /// Whether a running machine's store has stopped permanently because its disk failed. A service
    /// manager would restart such a daemon.
    #[must_use]
    pub fn has_stopped(&self, machine: MachineNumber) -> bool {
        self.machine(machine).store().is_some_and(|store| {
            store.failure().is_some() || *store.leadership().borrow() == Leadership::Stopped
        })
    }
}
