//! Opcodes for tests of the queue and of allocators.

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::{DiskRequest, EvacuationMode, NicRequest};
use crate::config::DiskTemplate;
use crate::names::{GroupName, InstanceName, NodeName};
use crate::params::{HypervisorKind, SecretParams};
use crate::units::{Millis, Seconds};

/// The longest delay, one day. A longer one probably uses the wrong unit of time, and would hold
/// locks for weeks.
pub const DELAY_MAX: Millis = Millis(24 * 3600 * 1000);

opcode! {
    /// Waits on the master, on nodes, or both.
    TestDelay(duration) {
        /// The length of each wait; more than 0, at most [`DELAY_MAX`].
        duration: Seconds,
        /// Wait on the master.
        on_master: bool = true,
        /// Wait on these nodes, one after the other.
        on_nodes: Vec<NodeName> as Existing,
        /// The number of repetitions; 0 waits once, without numbering the iteration.
        repeat: u32 = 0,
        /// Take no node locks.
        no_locks: bool = true,
        /// Wait on the master only, listening on a socket that the job's log names. A client that
        /// connects and sends a byte or disconnects ends this wait and all later ones.
        interruptible: bool,
    }
}

impl Default for TestDelay {
    fn default() -> Self {
        Self {
            duration: Seconds(Millis(1)),
            on_master: true,
            on_nodes: Vec::new(),
            repeat: 0,
            no_locks: true,
            interruptible: false,
        }
    }
}

opcode! {
    /// Locks the master's node, writes lines to its job's log, and returns `true`.
    TestJqueue {
        /// At most 100.
        log_messages: Vec<String>,
        /// Fail after the last line.
        fail: bool,
    }
    only { notify_waitlock: false, notify_exec: false, }
}

opcode! {
    /// Names the secret parameters that it received; fails if there are none.
    TestOsParams {
        osparams_secret: SecretParams as Secret,
    }
}

/// Whether the input or the output of an allocator is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AllocatorDirection {
    /// The allocator's input.
    In,
    /// The allocator's output.
    Out,
}

/// What an allocator is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AllocatorMode {
    /// Nodes for a new instance.
    Allocate,
    /// Nodes for several new instances.
    MultiAllocate,
    /// Another secondary node, or another primary one if all nodes reach the disks.
    Relocate,
    /// Other nodes of the same group.
    NodeEvacuate,
    /// Nodes of another group.
    ChangeGroup,
}

opcode! {
    /// Returns the input or output of an allocator as text, and changes nothing.
    TestAllocator(name) {
        direction: AllocatorDirection,
        mode: AllocatorMode,
        /// The new instance, or the one to relocate.
        name: InstanceName,
        /// The instances to evacuate, or to move to another group.
        instances: Vec<InstanceName>,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// The memory of a new instance, in MiB. Here and below, `None` is the cluster's default.
        memory: Option<u32>,
        vcpus: Option<u32>,
        spindle_use: Option<u32>,
        disk_template: Option<DiskTemplate>,
        hypervisor: Option<HypervisorKind>,
        disks: Vec<DiskRequest>,
        nics: Vec<NicRequest>,
        os: Option<String>,
        tags: Vec<String>,
        group_name: Option<GroupName>,
        /// How many new instances there are in a multi-allocation.
        count: u32 = 1,
        evac_mode: EvacuationMode = EvacuationMode::All,
        /// If empty, all other groups.
        target_groups: Vec<GroupName>,
    }
}

#[cfg(feature = "next-version")]
opcode! {
    /// An opcode that only the next version supports.
    #[derive(Default)]
    TestNext(note) {
        /// Returned as the result.
        note: String = String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::opcodes::OpCode;

    #[test]
    fn the_summary_is_in_seconds_as_ganeti_prints_them() {
        for (millis, text) in [(1, "0.001"), (300, "0.3"), (10_000, "10.0"), (1_500, "1.5")] {
            let op = TestDelay { duration: Millis(millis).into(), ..TestDelay::default() };
            assert_eq!(OpCode::from(op).summary(), format!("TEST_DELAY({text})"));
        }
    }
}
