//! Images: files on a node that are copied onto disks.
//!
//! The first bytes decide the format, and only images in one file are accepted. Raw images are
//! copied here. Other formats are read by programs that cannot open any file
//! ([`gantry_host::Confined`]): `qemu-img` reads the image and writes the disk through two sockets,
//! on which this process serves both with the NBD protocol ([`gantry_host::nbd`]).

mod checksum;
mod convert;
mod file;
mod format;
mod size;

pub use checksum::{check_checksum, listed_checksum, sha256_of};
pub(crate) use convert::Target;
pub use file::ImageFile;
pub use format::{ImageFormat, ImageProblem};
