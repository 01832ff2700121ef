//! Opcodes for tests of the queue and of allocators.

use serde::{Deserialize, Serialize};

use super::declare::opcode;
use super::{DiskRequest, EvacuationMode, NicRequest};
use crate::config::DiskTemplate;
use crate::names::{GroupName, InstanceName, NodeName};
use crate::params::{HypervisorKind, SecretParams};
use crate::units::{Millis, Seconds};

/// Longest delay: a day. Longer is a mistake in the unit; it would hold locks for weeks.
pub const DELAY_MAX: Millis = Millis(24 * 3600 * 1000);

opcode! {
    /// Waits on the master, on nodes, or both (O66).
    TestDelay(duration) {
        /// How long each time; more than 0, at most [`DELAY_MAX`].
        duration: Seconds,
        /// Wait on the master.
        on_master: bool = true,
        /// Wait on these nodes, one after the other.
        on_nodes: Vec<NodeName> as Existing,
        /// How often; 0 is once without numbering.
        repeat: u32 = 0,
        /// Take no node locks.
        no_locks: bool = true,
        /// Wait on the master only, at a socket: whoever connects to it and sends a byte, or closes
        /// the connection, ends the wait and all that would follow. The job's log names the socket.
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
    /// Locks the master's node, writes lines to its job's log, and answers `true` (O68).
    TestJqueue {
        /// At most 100.
        log_messages: Vec<String>,
        /// Fail after the last line.
        fail: bool,
    }
    only { notify_waitlock: false, notify_exec: false, }
}

opcode! {
    /// Names the secret parameters that it was given; fails without any (O69).
    TestOsParams {
        osparams_secret: SecretParams as Secret,
    }
}

/// Which side of an allocator is shown (O115).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AllocatorDirection {
    /// The document that it is given.
    In,
    /// Its answer.
    Out,
}

/// What an allocator is asked for (O115).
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
    /// Answers with the input or output of an allocator, as text, and changes nothing (O67).
    TestAllocator(name) {
        direction: AllocatorDirection,
        mode: AllocatorMode,
        /// The new instance, or the one to relocate.
        name: InstanceName,
        /// The instances to evacuate, or to move to another group.
        instances: Vec<InstanceName>,
        /// `None` is the cluster's default.
        iallocator: Option<String>,
        /// Of a new instance, in MiB. Here and below, `None` is the cluster's default.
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
    /// What only the version after this one knows.
    #[derive(Default)]
    TestNext(note) {
        /// Answered again as the result.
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
