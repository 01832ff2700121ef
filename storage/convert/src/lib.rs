//! Converts the machines of other programs to exports, and exports to OVF packages.
//!
//! Each reader (`proxmox`, `vmware`, `libvirt`, `descriptor`) produces the same description of a
//! machine, with a [`Setting`] for what it has kept, changed or lost. [`Import`] copies a
//! [`Source`] into an export, from which the cluster creates the instance. [`run`] is Ganeti's
//! `ovfconverter`.
//!
//! Files are untrusted: they can only name regular files beside themselves, and their images are
//! read by confined programs ([`gantry_storage::ImageFile`]).
//!
//! The crate does not contact the cluster, download files or verify signatures, and it does not
//! support packages with several machines.

#![warn(missing_docs)]

mod archive;
mod args;
mod compression;
mod config;
mod descriptor;
mod disks;
mod element;
mod error;
mod export;
mod files;
mod firmware;
mod import;
mod layout;
mod libvirt;
mod machine;
mod manifest;
mod options;
mod package;
mod proxmox;
mod settings;
mod staging;
mod vmware;

use std::path::{Path, PathBuf};

pub use args::{ExportArgs, ImportArgs, OvfCommand};
pub use error::ConvertError;
use gantry_model::rpc::progress::Progress;
pub use import::{Connection, Import, ImportOptions, Preview, Source, SourceDisk};
pub use settings::{Outcome, Setting};

/// A message from a running conversion. Text from a package is quoted and escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A potentially long step has started.
    Progress(String),
    /// How far a disk has been copied.
    Copied(Progress),
    /// The result may not be what the user expects.
    Warning(String),
    /// The imported guest will find this part of its machine changed.
    Change(String),
}

type EventCallback<'a> = &'a mut dyn FnMut(Event);

/// Runs a conversion, and returns the new export directory, `.ovf` file or `.ova` file.
/// `exports` is this node's export directory. Blocks its thread.
///
/// # Errors
/// [`ConvertError::Usage`] for a wrong option, [`ConvertError::Exists`] if the result already
/// exists, and [`ConvertError::Io`] if a file cannot be read or written. The other variants reject
/// the input. Nothing is left behind.
pub fn run(
    command: &OvfCommand,
    exports: &Path,
    report: &mut dyn FnMut(Event),
) -> Result<PathBuf, ConvertError> {
    match command {
        OvfCommand::Import(args) => package::run(args, exports, report),
        OvfCommand::Export(args) => export::run(args, report),
    }
}
