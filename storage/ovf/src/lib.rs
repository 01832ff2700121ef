//! Converts between OVF packages and exports: Ganeti's `ovfconverter` (C259).
//!
//! Both directions go through one description of the machine. A package is untrusted: it can only
//! name regular files beside its descriptor, and its images are read by confined programs
//! ([`gantry_storage::ImageFile`]). The result is built in a hidden directory and then renamed.
//!
//! Deliberately absent: the cluster, downloads, signatures, and packages with several machines.

#![warn(missing_docs)]

mod archive;
mod args;
mod config;
mod descriptor;
mod disks;
mod error;
mod export;
mod files;
mod gzip;
mod import;
mod machine;
mod manifest;
mod options;
mod staging;

use std::path::{Path, PathBuf};

pub use args::{ExportArgs, ImportArgs, OvfCommand};
pub use error::OvfError;

/// What a conversion reports while it runs. Texts from a package are quoted and escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A step that may take long has begun.
    Progress(String),
    /// The result may not be what the user expects.
    Warning(String),
}

type Report<'a> = &'a mut dyn FnMut(Event);

/// Runs a conversion, and returns the new export directory, `.ovf` file or `.ova` file.
/// `exports` is this node's directory of exports. Blocks its thread.
///
/// # Errors
/// When the input is refused, or the result exists or cannot be written. Nothing is left behind.
pub fn run(
    command: &OvfCommand,
    exports: &Path,
    report: &mut dyn FnMut(Event),
) -> Result<PathBuf, OvfError> {
    match command {
        OvfCommand::Import(args) => import::run(args, exports, report),
        OvfCommand::Export(args) => export::run(args, report),
    }
}
