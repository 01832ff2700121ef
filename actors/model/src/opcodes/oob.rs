//! The opcode that controls the power of machines and queries their health.

use super::declare::opcode;
use crate::names::NodeName;
use crate::oob::OobAction;
use crate::units::{Millis, Seconds};

/// The default timeout of the out-of-band helper.
pub const OOB_TIMEOUT: Millis = Millis(60_000);

/// The highest accepted timeout, one hour. The nodes are locked meanwhile, and no power operation
/// takes longer.
pub const OOB_TIMEOUT_MAX: Millis = Millis(3_600_000);

/// The default delay between powering on two machines, which spreads out their inrush current.
pub const OOB_POWER_DELAY: Millis = Millis(2_000);

opcode! {
    /// Runs the out-of-band helper to query machines or control their power.
    OobCommand {
        /// If empty, all nodes; commands that power off then skip the master.
        node_names: Vec<NodeName> as Existing,
        /// The command for the helper.
        command: OobAction,
        /// How long the helper may take for each node; at most [`OOB_TIMEOUT_MAX`].
        timeout: Seconds = Seconds(OOB_TIMEOUT),
        /// Power off even nodes that are not marked offline.
        ignore_status: bool,
        /// The delay between powering on two machines; at most [`OOB_TIMEOUT_MAX`].
        power_delay: Seconds = Seconds(OOB_POWER_DELAY),
        /// Fence nodes that do not answer: fail unless the helper confirms that each machine is
        /// off, and then mark it offline. Takes no node locks, because the jobs that hold them may
        /// be waiting for that very machine. Not in Ganeti.
        prove: bool,
        /// Fail, and switch nothing, if a guest may run on one of the nodes. Not in Ganeti.
        if_idle: bool,
    }
}

impl OobCommand {
    /// Creates an opcode with Ganeti's defaults.
    #[must_use]
    pub fn new(command: OobAction, node_names: Vec<NodeName>) -> Self {
        Self {
            node_names,
            command,
            timeout: OOB_TIMEOUT.into(),
            ignore_status: false,
            power_delay: OOB_POWER_DELAY.into(),
            prove: false,
            if_idle: false,
        }
    }
}
