//! What `gantry launch`, `ssh` and `teardown` do on the user's machine. The binary implements it.

use std::path::Path;

use futures_util::future::BoxFuture;

use crate::machine::MachineError;

/// The user's own machine.
pub trait Workstation {
    /// Whether this process runs as root.
    fn is_root(&self) -> bool;

    /// Checks that a new cluster in `state_dir` could run guests here. Returns warnings.
    ///
    /// # Errors
    /// If programs are missing, or the directory cannot be used. The hints say what to do.
    fn check_for_launch(&self, state_dir: &Path) -> Result<Vec<String>, MachineError>;

    /// Starts the daemon of `state_dir` so that it outlives this process, and waits until it
    /// serves. Returns whether it also starts at every boot.
    fn start_daemon<'a>(&'a self, state_dir: &'a Path)
    -> BoxFuture<'a, Result<bool, MachineError>>;

    /// Undoes [`Self::start_daemon`] after the cluster was destroyed, and deletes the directory.
    fn remove_node<'a>(&'a self, state_dir: &'a Path) -> BoxFuture<'a, Result<(), MachineError>>;

    /// Creates an ssh key without a passphrase at `path`, and its public half beside it.
    fn generate_ssh_key<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, Result<(), MachineError>>;

    /// Runs `ssh` without a terminal. Returns what it has complained about if it fails.
    fn try_ssh(&self, args: Vec<String>) -> BoxFuture<'_, Result<Option<String>, MachineError>>;

    /// Replaces this process with `ssh`.
    ///
    /// # Errors
    /// If `ssh` is not installed.
    fn exec_ssh(&self, args: Vec<String>) -> Result<(), MachineError>;
}
