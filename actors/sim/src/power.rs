//! The power switch of one boot of a machine.

use gantry_link::sim::SimNetwork;
use gantry_runtime::SimNode;
use gantry_store::disk::FaultyDisk;
use gantry_wire::NodeId;

/// Cuts a machine's network, tasks and unflushed disk writes at once. The machine's own tasks may
/// call it. The guests keep running, as they do when only the node agent dies.
#[derive(Clone)]
pub struct PowerSwitch {
    pub network: SimNetwork,
    pub node: NodeId,
    pub sim: SimNode,
    pub disks: [FaultyDisk; 2],
}

impl PowerSwitch {
    /// Cuts the power. Further calls have no effect.
    pub fn cut(&self) {
        self.cut_torn(None);
    }

    /// Like [`PowerSwitch::cut`], but `tear_seed` decides which unflushed sectors reach the disks.
    pub fn cut_torn(&self, tear_seed: Option<u64>) {
        if self.sim.is_crashed() {
            return;
        }
        tracing::info!(node = %self.node, "power cut");
        self.network.crash(self.node);
        self.sim.crash();
        for disk in &self.disks {
            disk.lose_power(tear_seed).expect("a medium in memory does not fail");
        }
    }

    pub fn is_cut(&self) -> bool {
        self.sim.is_crashed()
    }
}
