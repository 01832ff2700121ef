//! Disk images: files on a node that are copied onto disks.
//!
//! The format is detected from the first bytes, and only single-file images are accepted. This
//! process copies raw images itself. Other formats are read by sandboxed programs that cannot open
//! any file ([`gantry_host::SandboxedChild`]). `qemu-img` reads the image and writes the disk
//! through two sockets, on which this process serves them over NBD ([`gantry_host::nbd`]).

mod checksum;
mod convert;
mod file;
mod format;
mod gzip;
mod size;

pub use checksum::{find_checksum, sha256_of, verify_checksum};
pub(crate) use convert::Target;
pub use file::ImageFile;
pub use format::{ImageFormat, ImageProblem};
