//! Opcodes that check the cluster, or correct its records.

use super::declare::opcode;
use crate::names::{GroupName, InstanceName};
use crate::verify::{Code, Skippable};

opcode! {
    /// Submits a job that verifies the configuration, and one for each node group (O4).
    #[derive(Default)]
    ClusterVerify {
        /// Only this group, and not the configuration.
        group_name: Option<GroupName>,
        /// Whether an error of each code is made up, to test programs that read the output.
        debug_simulate_errors: bool,
        /// Whether findings are printed in the form for programs.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Whether each node gets a line.
        verbose: bool,
        /// What is left out.
        skip_checks: Vec<Skippable>,
    }
    either {
        verify_clutter: false,
    }
}

opcode! {
    /// Verifies the configuration (O5). The answer is true if there is no error.
    #[derive(Default)]
    ClusterVerifyConfig {
        /// Whether an error of each code is made up, to test programs that read the output.
        debug_simulate_errors: bool,
        /// Whether findings are printed in the form for programs.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Whether each node gets a line.
        verbose: bool,
    }
}

opcode! {
    /// Queries the nodes of a group, and runs the hook `cluster-verify` on them (O6). The answer is
    /// true if there is no error.
    ClusterVerifyGroup(group_name) {
        group_name: GroupName,
        /// Whether an error of each code is made up, to test programs that read the output.
        debug_simulate_errors: bool,
        /// Whether findings are printed in the form for programs.
        error_codes: bool,
        /// These errors count as warnings.
        ignore_errors: Vec<Code>,
        /// Whether each node gets a line.
        verbose: bool,
        /// What is left out.
        skip_checks: Vec<Skippable>,
    }
    either {
        verify_clutter: false,
    }
}

opcode! {
    /// Submits a job for each node group that verifies its disks (O7).
    ClusterVerifyDisks {
        /// Only this group.
        group_name: Option<GroupName>,
        /// Whether to wait for other jobs, instead of leaving out what they work on.
        is_strict: bool = true,
    }
}

opcode! {
    /// Verifies the disks of a node group (O8). The answer has three parts: the errors by node, the
    /// instances that need `activate-disks`, and by instance the missing disks as `[node, disk]`.
    GroupVerifyDisks(group_name) {
        group_name: GroupName,
        /// Whether to wait for other jobs, instead of leaving out what they work on.
        is_strict: bool = true,
    }
}

opcode! {
    /// Records the real sizes of disks (O9). The answer has `[instance, disk, "size", MiB]` for
    /// each correction.
    #[derive(Default)]
    ClusterRepairDiskSizes {
        /// Which instances; none are all.
        instances: Vec<InstanceName> as Existing,
    }
}
