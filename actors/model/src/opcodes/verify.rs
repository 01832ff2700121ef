//! Opcodes that check the cluster, or correct its records.

use super::declare::opcode;
use crate::names::{GroupName, InstanceName};
use crate::verify::{Code, SkippableCheck};

opcode! {
    /// Submits a job that verifies the configuration, and one for each node group.
    #[derive(Default)]
    ClusterVerify {
        /// Only this group, and not the configuration.
        group_name: Option<GroupName>,
        /// Simulate an error of each code, to test programs that parse the output.
        debug_simulate_errors: bool,
        /// Print findings in a machine-readable format.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Print a line for each node.
        verbose: bool,
        /// The checks to skip.
        skip_checks: Vec<SkippableCheck>,
    }
    either {
        verify_clutter: false,
    }
}

opcode! {
    /// Verifies the configuration. The answer is true if there is no error.
    #[derive(Default)]
    ClusterVerifyConfig {
        /// Simulate an error of each code, to test programs that parse the output.
        debug_simulate_errors: bool,
        /// Print findings in a machine-readable format.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Print a line for each node.
        verbose: bool,
    }
}

opcode! {
    /// Queries the nodes of a group, and runs the hook `cluster-verify` on them. The answer is
    /// true if there is no error.
    ClusterVerifyGroup(group_name) {
        group_name: GroupName,
        /// Simulate an error of each code, to test programs that parse the output.
        debug_simulate_errors: bool,
        /// Print findings in a machine-readable format.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Print a line for each node.
        verbose: bool,
        /// The checks to skip.
        skip_checks: Vec<SkippableCheck>,
    }
    either {
        verify_clutter: false,
    }
}

opcode! {
    /// Submits a job for each node group that verifies its disks.
    ClusterVerifyDisks {
        /// Only this group.
        group_name: Option<GroupName>,
        /// Wait for other jobs, instead of skipping the objects that they have locked.
        is_strict: bool = true,
    }
}

opcode! {
    /// Verifies the disks of a node group. The answer has three parts: the errors by node, the
    /// instances that need `activate-disks`, and by instance the missing disks as `[node, disk]`.
    GroupVerifyDisks(group_name) {
        group_name: GroupName,
        /// Wait for other jobs, instead of skipping the objects that they have locked.
        is_strict: bool = true,
    }
}

opcode! {
    /// Records the real sizes of disks. The answer has `[instance, disk, "size", MiB]` for
    /// each correction.
    #[derive(Default)]
    ClusterRepairDiskSizes {
        /// If empty, all.
        instances: Vec<InstanceName> as Existing,
    }
}
