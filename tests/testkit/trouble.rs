//! What can go wrong with machines and with what lies between them.
//!
//! All of it ends by a call of its own, or with the next start of the machine. When, is decided by
//! tests and by the simulation.

use std::time::Duration;

use gantry_node::CrashSpec;
use gantry_sim::world_name;
use gantry_store::Leadership;
use tokio::task::JoinHandle;

use crate::{MachineNumber, SimCluster};

/// How long [`SimCluster::freeze_after`] stops a daemon: longer than an election takes.
const FROZEN: Duration = Duration::from_secs(3);

impl SimCluster {
    /// Nothing gets from one of these to the other.
    pub fn partition(&self, a: MachineNumber, b: MachineNumber) {
        self.around.network.partition(self.machine(a).id(), self.machine(b).id());
    }

    /// Nothing gets from one of these to the other; the other way all does.
    pub fn partition_one_way(&self, from: MachineNumber, to: MachineNumber) {
        self.around.network.partition_one_way(self.machine(from).id(), self.machine(to).id());
    }

    /// Ends a partition.
    pub fn heal(&self, a: MachineNumber, b: MachineNumber) {
        self.around.network.heal(self.machine(a).id(), self.machine(b).id());
    }

    /// Nothing gets to or from a machine.
    pub fn isolate(&self, machine: MachineNumber) {
        self.around.network.isolate(self.machine(machine).id());
    }

    /// Ends that; partitions stay.
    pub fn rejoin(&self, machine: MachineNumber) {
        self.around.network.rejoin(self.machine(machine).id());
    }

    /// Stops a daemon after some time, for three seconds, whatever the test does meanwhile.
    ///
    /// # Panics
    /// When it has no power.
    pub fn freeze_after(&self, machine: MachineNumber, after: Duration) -> JoinHandle<()> {
        let network = self.around.network.clone();
        let id = self.machine(machine).id();
        let running = self.machine(machine).running.as_ref().expect("it was started");
        let sim = running.power.sim.clone();
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            sim.pause();
            network.isolate(id);
            tokio::time::sleep(FROZEN).await;
            sim.resume();
            network.rejoin(id);
        })
    }

    /// Stops the daemon where it is, as a signal or a debugger does. Its guests go on.
    pub fn pause(&self, machine: MachineNumber) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.pause();
            self.isolate(machine);
        }
    }

    /// Lets it go on; its timers are late.
    pub fn resume(&self, machine: MachineNumber) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.resume();
        }
        self.rejoin(machine);
    }

    /// Cuts the power of a machine with its guests. With a `seed`, what its disks had not flushed
    /// is torn: some sectors are there, others are not.
    ///
    /// # Panics
    /// When the world cannot be changed.
    pub async fn lose_power(&mut self, machine: MachineNumber, torn_by: Option<u64>) {
        if let Some(running) = &self.machine(machine).running {
            running.power.cut_torn(torn_by);
        }
        self.crash(machine);
        self.management().has_ended(self.machine(machine).name.as_str());
        let name = world_name(self.machine(machine).name.as_str());
        self.guests().power_cut(&name).await.expect("a world in memory");
        self.disks().power_cut(&name).await.expect("a world in memory");
    }

    /// How long each flush of a machine's log takes from now on.
    pub fn slow_flushes(&self, machine: MachineNumber, takes: Duration) {
        self.machine(machine).slow_flushes(takes);
    }

    /// The disk of a machine's log is full when so much more has been written; `None` makes room.
    pub fn fill_log_disk(&self, machine: MachineNumber, bytes: Option<u64>) {
        self.machine(machine).fill_log_disk(bytes);
    }

    /// Makes the wall clock of a machine jump, either way.
    pub fn jump_clock(&self, machine: MachineNumber, offset_us: i64) {
        if let Some(running) = &self.machine(machine).running {
            running.power.sim.jump_clock(offset_us);
        }
    }

    /// The agent of a machine dies at this point of a node call, once.
    pub fn crash_agent_at(&self, machine: MachineNumber, spec: CrashSpec) {
        self.machine(machine).crash_agent_at(spec);
    }

    /// It does not die there after all.
    pub fn spare_agent(&self, machine: MachineNumber) {
        self.machine(machine).spare_agent();
    }

    /// How often somebody has begun to lead, as far as states were seen.
    #[must_use]
    pub fn n_reigns(&self) -> u64 {
        self.monitor.n_reigns()
    }

    /// Whether the log of a machine that has power has stopped for good: its disk failed. A service
    /// manager starts such a daemon again.
    #[must_use]
    pub fn has_stopped(&self, machine: MachineNumber) -> bool {
        self.machine(machine).store().is_some_and(|store| {
            store.failure().is_some() || *store.leadership().borrow() == Leadership::Stopped
        })
    }

    /// Has a machine hold the log from its next start on, or no more, as it was told; says whether
    /// that changes anything.
    pub fn change_if_told(&mut self, machine: MachineNumber) -> bool {
        let must_change = self.machine(machine).must_change();
        if must_change {
            self.machine_mut(machine).change();
        }
        must_change
    }
}
