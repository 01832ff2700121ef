//! What a sequence needs from a cluster, whether that is real or simulated.

use std::fmt;

/// What is wrong with the cluster.
pub type Problem = String;

/// How a command of `gantry` has ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Its arguments.
    pub line: String,
    pub succeeded: bool,
    pub stdout: String,
    pub stderr: String,
}

impl Outcome {
    pub(super) fn mentions(&self, text: &str) -> bool {
        self.stdout.contains(text) || self.stderr.contains(text)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.succeeded { "succeeded" } else { "failed" };
        write!(f, "`gantry {}` has {verb}:\n{}{}", self.line, self.stdout, self.stderr)
    }
}

/// Whether only the dialect of `gantry` has this command. All others run in Ganeti's.
#[must_use]
pub fn needs_gantrys_dialect(line: &str) -> bool {
    ["bin ", "undo ", "instance delete ", "instance set "]
        .iter()
        .any(|start| line.starts_with(start))
}

/// Runs commands on a cluster, and reaches the files of its nodes, which are numbered from 1.
pub trait Access {
    /// A directory that all nodes share, and from which they accept images.
    fn shared_dir(&self) -> String;

    /// Runs `gantry` on node 1. The arguments are separated by spaces, and need no quotes.
    fn run(&self, line: &str) -> Outcome;

    /// Like [`Access::run`], in the background. `slot` is 0 or 1.
    fn start(&self, slot: usize, line: &str);

    /// Waits for the end of the command in `slot`.
    fn wait(&self, slot: usize) -> Outcome;

    /// Waits for a moment at which to crash `node` under the command in slot 0, or for the end of
    /// that command. `seed` selects the moment.
    fn wait_for_crash_point(&self, node: usize, seed: u64);

    /// Overwrites one sector of a device, or of a file that is created if necessary, with `word`
    /// and zeros.
    ///
    /// # Errors
    /// The reason why that has failed.
    fn write_sector(&self, node: usize, path: &str, offset: u64, word: &str)
    -> Result<(), Problem>;

    /// The offset and the value of each byte of a device that is not zero.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    fn read_nonzero_bytes(&self, node: usize, path: &str) -> Result<Vec<(u64, u8)>, Problem>;

    /// Renames a file.
    ///
    /// # Errors
    /// The reason why that has failed.
    fn rename(&self, node: usize, from: &str, to: &str) -> Result<(), Problem>;
}

/// A new cluster of three nodes. Node 1 is the only master candidate.
pub trait Site: Access {
    /// The full name of a node.
    fn node_name(&self, node: usize) -> String;

    /// The enabled disk templates.
    fn templates(&self) -> &'static [&'static str];

    /// A real site has KVM. A simulated one has the fake hypervisor, which has no CD drive and
    /// cannot copy the disks of a running guest. It is so fast that it gets more checks.
    fn is_simulated(&self) -> bool {
        false
    }

    /// The size of a new disk. LVM's extents have 4 MiB, and a simulation reads each byte often.
    fn disk_mib(&self) -> u64 {
        if self.is_simulated() { 1 } else { 8 }
    }

    /// Kills the daemon of a node, and starts it again.
    fn crash_daemon(&mut self, node: usize);

    /// Ends the daemon and the guests of a node.
    fn power_off(&mut self, node: usize);

    /// Starts a node again after [`Site::power_off`].
    fn power_on(&mut self, node: usize);

    /// The files and volumes of disks and snapshots on all nodes.
    fn list_storage(&self) -> Vec<String>;

    /// The violations of invariants that only a simulation can observe.
    fn list_violations(&self) -> Vec<String> {
        Vec::new()
    }
}
