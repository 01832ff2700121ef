//! The directory that holds this node's copies of the cluster's images.
//!
//! A copy is named `UUID.raw`, and gets that name only once it is complete. The names of an image's
//! other files also start with its UUID. All methods block.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use gantry_host::fs::durable;
use gantry_host::{ImagePathError, ImagePaths};
use gantry_model::config::images::ImageContent;
use gantry_model::ids::ImageUuid;
use gantry_model::search_paths::image_dir;
use gantry_model::units::MiB;
use gantry_storage::sha256_of;
use gantry_wire::ErrorChain;

/// The extension of an uploaded file.
pub(super) const UPLOAD: &str = "upload";

/// The files of one image.
#[derive(Clone)]
pub(crate) struct ImageFiles {
    dir: PathBuf,
    image: ImageUuid,
}

impl ImageFiles {
    pub(crate) fn new(state_dir: &Path, image: ImageUuid) -> Self {
        Self { dir: image_dir(state_dir), image }
    }

    pub(crate) fn path(&self, part: &str) -> PathBuf {
        self.dir.join(format!("{}.{part}", self.image))
    }

    /// The path of the complete copy.
    pub(crate) fn copy_path(&self) -> PathBuf {
        self.path("raw")
    }

    /// Always creates a new file, because an earlier attempt may still be writing to the old one.
    pub(crate) fn create(&self, part: &str) -> io::Result<File> {
        if let Some(parent) = self.dir.parent() {
            durable::create_dir(parent)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        durable::sync_parent(&self.dir)?;
        durable::remove(&self.path(part))?;
        File::options().read(true).write(true).create_new(true).mode(0o600).open(self.path(part))
    }

    /// Makes an uploaded file a part of this image, unless an earlier attempt has done so.
    pub(crate) fn take_upload(&self, upload: uuid::Uuid, part: &str) -> io::Result<()> {
        if self.path(part).try_exists()? {
            return Ok(());
        }
        let uploaded = Self { dir: self.dir.clone(), image: ImageUuid(upload) };
        durable::rename(&uploaded.path(UPLOAD), &self.path(part))
    }

    /// Fails if the directory's file system is nearly full.
    pub(crate) fn check_reserve(&self) -> io::Result<()> {
        let Ok(dir) = File::open(&self.dir) else { return Ok(()) };
        gantry_host::fs::sparse::check_reserve(&dir)
    }

    /// Returns a file's size and checksum, or `None` if it does not exist.
    pub(crate) fn checksum_file(path: &Path) -> io::Result<Option<ImageContent>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let size = MiB(file.metadata()?.len().div_ceil(MiB(1).bytes()));
        Ok(Some(ImageContent { size, sha256: sha256_of(&file)? }))
    }

    /// Whether the complete copy has the volume descriptor of ISO 9660.
    pub(crate) fn is_iso(&self) -> io::Result<bool> {
        let mut identifier = [0; 5];
        match File::open(self.copy_path())?.read_exact_at(&mut identifier, 0x8001) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| identifier == *b"CD001"),
        }
    }

    /// Renames a flushed file to the copy's name, unless its content differs from `expected`.
    pub(crate) fn commit(
        &self,
        part: &str,
        expected: Option<&ImageContent>,
    ) -> io::Result<ImageContent> {
        let content = Self::checksum_file(&self.path(part))?;
        let content = content.ok_or_else(|| io::Error::other("the image was removed meanwhile"))?;
        if expected.is_some_and(|expected| *expected != content) {
            return Err(io::Error::other("its copy is damaged: the checksum differs"));
        }
        durable::rename(&self.path(part), &self.copy_path()).map(|()| content)
    }

    /// Removes all files of the image, including the complete copy.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        self.remove_matching(|_| true)
    }

    /// Removes all files of the image except the complete copy.
    pub(crate) fn remove_temporary(&self) -> io::Result<()> {
        self.remove_matching(|path| path != self.copy_path().as_path())
    }

    fn remove_matching(&self, should_remove: impl Fn(&Path) -> bool) -> io::Result<()> {
        let entries = match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let is_ours = entry.file_name().to_string_lossy().starts_with(&self.image.to_string());
            if is_ours && should_remove(&entry.path()) {
                durable::remove(&entry.path())?;
            }
        }
        Ok(())
    }
}

/// Opens a regular file from the paths that are allowed for guests.
///
/// The open file is checked again, in case a symlink was changed in between.
pub(crate) fn open_allowed(path: &Path, allowed: &ImagePaths) -> io::Result<File> {
    let refuse =
        |accepted: &str| io::Error::other(format!("{} must be {accepted}", path.display()));
    let not_allowed = |error: ImagePathError| refuse(&ErrorChain(&error).to_string());
    allowed.check(path).map_err(not_allowed)?;
    // Opening a FIFO would block.
    if !path.is_file() {
        return Err(refuse("a regular file"));
    }
    let file = File::open(path)?;
    allowed
        .check(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())))
        .map_err(not_allowed)?;
    Ok(file)
}
