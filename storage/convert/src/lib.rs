//! Converts between OVF packages and exports, like Ganeti's `ovfconverter`.
//!
//! Both directions go through one description of the machine. A package is untrusted: it can only
//! name regular files beside its descriptor, and its images are read by confined programs
//! ([`gantry_storage::ImageFile`]). The result is built in a hidden directory and then renamed.
//!
//! The converter does not contact the cluster, download files or verify signatures, and it does
//! not support packages with several machines.

#![warn(missing_docs)]

mod archive;
mod args;
mod config;
mod descriptor;
mod disks;
mod element;
mod error;
mod export;
mod files;
mod gzip;
mod import;
mod libvirt;
mod machine;
mod manifest;
mod options;
mod staging;

use std::path::{Path, PathBuf};

pub use args::{ExportArgs, ImportArgs, OvfCommand};
pub use error::ConvertError;

/// A message from a running conversion. Text from a package is quoted and escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A potentially long step has started.
    Progress(String),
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
/// [`ConvertError::Usage`] for a wrong option, [`ConvertError::Exists`] if the result already exists, and
/// [`ConvertError::Io`] if a file cannot be read or written. The other variants reject the input.
/// Nothing is left behind.
pub fn run(
    command: &OvfCommand,
    exports: &Path,
    report: &mut dyn FnMut(Event),
) -> Result<PathBuf, ConvertError> {
    match command {
        OvfCommand::Import(args) => import::run(args, exports, report),
        OvfCommand::Export(args) => export::run(args, report),
    }
}
