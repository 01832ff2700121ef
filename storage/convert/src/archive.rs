//! OVA files: tar archives with the files of a package, without directories.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tar::{EntryType, Header};

use crate::error::ConvertError;
use crate::{compression, descriptor, files};

/// The maximum number of members. A lower value rejects packages with many translations; a higher
/// one lets an archive use more inodes.
const MEMBERS_MAX: usize = 256;

/// The maximum number of bytes between the contents of two members. The `tar` crate keeps long
/// names and extended headers in memory, whatever their size.
const HEADER_BYTES_MAX: u64 = 1 << 20;

/// Fails when more than `left` bytes are read.
struct LimitedReader<'a> {
    inner: &'a mut dyn Read,
    left: &'a Cell<u64>,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let n_bytes = self.inner.read(bytes)?;
        let left = self.left.get().checked_sub(n_bytes as u64);
        self.left.set(left.ok_or(io::ErrorKind::InvalidData)?);
        Ok(n_bytes)
    }
}

/// The reason why an archive is rejected.
#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error("it is damaged or not a tar archive; copy it again")]
    Damaged,
    #[error("it must not have more than {MEMBERS_MAX} members")]
    TooManyMembers,
    #[error("member {name:?} must be a regular file with a unique name and no directory")]
    UnsafeMember { name: String },
    #[error("member {name:?} is incomplete; copy the file again")]
    IncompleteMember { name: String },
    #[error("it must contain one .ovf file, but has {found}")]
    DescriptorCount { found: usize },
}

/// Unpacks an archive into an empty directory, and returns the name of its descriptor.
pub(crate) fn unpack(path: &Path, dir: &Path) -> Result<String, ConvertError> {
    let mut descriptors = Vec::new();
    visit_members(path, &mut |name, size, content| {
        let reject = |problem: ArchiveError| ConvertError::invalid(path, problem);
        if dir.join(name).exists() {
            return Err(reject(ArchiveError::UnsafeMember { name: name.to_owned() }));
        }
        let written = files::write_sparse(content, &files::create(&dir.join(name))?);
        if written.map_err(ConvertError::io("unpack", path))? != size {
            return Err(reject(ArchiveError::IncompleteMember { name: name.to_owned() }));
        }
        descriptors.extend(is_descriptor(name).then(|| name.to_owned()));
        Ok(ControlFlow::Continue(()))
    })?;
    match <[String; 1]>::try_from(descriptors) {
        Ok([descriptor]) => Ok(descriptor),
        Err(names) => {
            Err(ConvertError::invalid(path, ArchiveError::DescriptorCount { found: names.len() }))
        }
    }
}

/// Returns the name and the text of the first descriptor, without unpacking anything.
pub(crate) fn read_descriptor(path: &Path) -> Result<(String, String), ConvertError> {
    let mut found = None;
    visit_members(path, &mut |name, _, content| {
        if !is_descriptor(name) {
            io::copy(content, &mut io::sink()).map_err(ConvertError::io("read", path))?;
            return Ok(ControlFlow::Continue(()));
        }
        let text = files::read_text(content, Path::new(name), descriptor::BYTES_MAX)?;
        found = Some((name.to_owned(), text));
        Ok(ControlFlow::Break(()))
    })?;
    found.ok_or_else(|| ConvertError::invalid(path, ArchiveError::DescriptorCount { found: 0 }))
}

/// macOS adds a hidden `._` file for each file.
fn is_descriptor(name: &str) -> bool {
    name.to_ascii_lowercase().ends_with(".ovf") && !name.starts_with("._")
}

/// Gets the name, the size in bytes and the content of a member. To continue, it must read it all.
type Visitor<'a> =
    &'a mut dyn FnMut(&str, u64, &mut dyn Read) -> Result<ControlFlow<()>, ConvertError>;

fn visit_members(path: &Path, visit: Visitor<'_>) -> Result<(), ConvertError> {
    let failed = ConvertError::io("unpack", path);
    let reject = |problem: ArchiveError| ConvertError::invalid(path, problem);
    // The `tar` crate's errors repeat bytes of the file, so only OS errors are passed on.
    let damaged = |error: io::Error| match error.raw_os_error() {
        Some(_) => failed(error),
        None => reject(ArchiveError::Damaged),
    };
    let mut content = File::open(path).and_then(compression::read_content).map_err(&failed)?;
    let left = Cell::new(HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(LimitedReader { inner: &mut content, left: &left });
    for (index, member) in archive.entries().map_err(damaged)?.enumerate() {
        let mut member = member.map_err(damaged)?;
        if index == MEMBERS_MAX {
            return Err(reject(ArchiveError::TooManyMembers));
        }
        let name = String::from_utf8_lossy(&member.path_bytes()).into_owned();
        let name = name.strip_prefix("./").unwrap_or(&name);
        match member.header().entry_type() {
            EntryType::Directory | EntryType::XGlobalHeader => continue,
            EntryType::Regular if files::is_plain_name(name) => {}
            _ => return Err(reject(ArchiveError::UnsafeMember { name: name.to_owned() })),
        }
        left.set(u64::MAX);
        if visit(name, member.size(), &mut member)?.is_break() {
            return Ok(());
        }
        left.set(HEADER_BYTES_MAX);
    }
    // Gzip verifies its checksum only at the end.
    io::copy(&mut content.take(HEADER_BYTES_MAX), &mut io::sink()).map(drop).map_err(&failed)
}

/// Packs these files of `dir` in this order.
pub(crate) fn pack(dir: &Path, names: &[String], path: &Path) -> Result<(), ConvertError> {
    let failed = ConvertError::io("write", path);
    let mut archive = tar::Builder::new(files::create(path)?);
    for name in names {
        let file = files::open_in(dir, name)?;
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::Regular);
        let metadata = file.metadata().map_err(&failed)?;
        header.set_size(metadata.len());
        header.set_mtime(metadata.mtime().max(0).cast_unsigned());
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, name, file).map_err(&failed)?;
        // Free the space for the next file.
        std::fs::remove_file(dir.join(name)).map_err(&failed)?;
    }
    archive.finish().map_err(failed)
}
