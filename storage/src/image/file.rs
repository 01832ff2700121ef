//! Opens and validates an image file.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use gantry_host::ImagePaths;
use gantry_model::units::MiB;
use gantry_wire::ErrorChain;

use super::convert::read_full;
use super::format::{HEAD_BYTES, ImageFormat, ImageProblem, describe, detect_format, is_disk};
use super::size::{self, ImageBytes, SizeError};
use crate::error::StorageError;

/// A validated single-file image in a format that this node can read.
pub struct ImageFile {
    path: PathBuf,
    file: File,
    head: Vec<u8>,
    length: u64,
    format: ImageFormat,
    disk_bytes: u64,
}

impl ImageFile {
    /// Opens an image and determines its format and size. Blocks the thread.
    ///
    /// # Errors
    /// [`StorageError::BadImage`] if the file cannot be read, and
    /// [`StorageError::UnsupportedImage`] if it is not allowed or is not a supported image.
    pub fn open(path: &Path, images: &ImagePaths) -> Result<Self, StorageError> {
        let image = Self::open_without_size(path, images)?;
        Ok(Self { disk_bytes: image.find_disk_bytes()?, ..image })
    }

    /// Returns `None` unless the file is compressed and contains an image in a QEMU format.
    pub(super) fn open_nested(path: &Path) -> Result<Option<Self>, StorageError> {
        let image = Self::open_without_size(path, &ImagePaths::allow_all())?;
        let can_unpack =
            image.format.program().is_some_and(|(program, _)| Path::new(program).exists());
        if !image.format.is_compressed() || !can_unpack {
            return Ok(None);
        }
        let inner = detect_format(&image.decompress_head()?);
        Ok(inner
            .is_ok_and(|format| format != ImageFormat::Raw && !format.is_compressed())
            .then_some(image))
    }

    fn open_without_size(path: &Path, images: &ImagePaths) -> Result<Self, StorageError> {
        let bad_image = |source| StorageError::BadImage { path: path.to_owned(), source };
        if !path.is_absolute() {
            return Err(bad_image(None));
        }
        // Check before opening, because opening a named pipe would block.
        if !path.metadata().map_err(|source| bad_image(Some(source)))?.is_file() {
            return Err(bad_image(None));
        }
        let unsupported =
            |problem| StorageError::UnsupportedImage { path: path.to_owned(), problem };
        let check = |candidate: &Path| {
            images.check(candidate).map_err(|error| {
                let accepted = ErrorChain(&error).to_string();
                unsupported(ImageProblem::NotAllowed { accepted })
            })
        };
        check(path)?;
        let file = File::open(path).map_err(|source| bad_image(Some(source)))?;
        // The path may have been replaced between the check and the open.
        check(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())))?;
        let length = file.metadata().map_err(|source| bad_image(Some(source)))?.len();
        let mut head = vec![0; HEAD_BYTES.min(usize::try_from(length).unwrap_or(HEAD_BYTES))];
        file.read_exact_at(&mut head, 0).map_err(|source| bad_image(Some(source)))?;
        let format = detect_format(&head).map_err(unsupported)?;
        Ok(Self { path: path.to_owned(), file, head, length, format, disk_bytes: 0 })
    }

    fn find_disk_bytes(&self) -> Result<u64, StorageError> {
        let disk_bytes =
            size::read_virtual_size(self.format, self).map_err(|error| match error {
                SizeError::Problem(problem) => self.unsupported_error(problem),
                SizeError::Io(source) => self.read_error()(source),
            })?;
        if let Some((program, package)) = self.format.program()
            && !Path::new(program).exists()
        {
            let format = self.format;
            return Err(self.unsupported_error(ImageProblem::NoProgram {
                format,
                program,
                package,
            }));
        }
        if self.format.is_compressed() {
            self.find_decompressed_size(disk_bytes)
        } else {
            Ok(disk_bytes)
        }
    }

    fn decompress_head(&self) -> Result<Vec<u8>, StorageError> {
        let (program, mut content) = self.start_decompressor()?;
        let mut head = vec![0; HEAD_BYTES];
        let n_bytes = read_full(&mut content, &mut head).map_err(self.read_error())?;
        head.truncate(n_bytes);
        if n_bytes < HEAD_BYTES {
            self.finish_decompressor(program, n_bytes as u64)?;
        }
        Ok(head)
    }

    /// Checks that the compressed content is a disk, and returns its size. The partition table is
    /// preferred to the size stored in the file, because the end of the file may be missing.
    fn find_decompressed_size(&self, stored_bytes: u64) -> Result<u64, StorageError> {
        let head = self.decompress_head()?;
        if !is_disk(&head) {
            let found = format!("{}, compressed with {}", describe(&head), self.format);
            return Err(self.unsupported_error(ImageProblem::Unknown { found }));
        }
        Ok(size::size_from_gpt(&head).unwrap_or(stored_bytes).max(head.len() as u64))
    }

    /// The format that was detected from the first bytes.
    #[must_use]
    pub fn format(&self) -> ImageFormat {
        self.format
    }

    /// The size of the smallest disk that holds the image, rounded up. For a compressed image this
    /// is the declared size, and the actual content may be larger.
    #[must_use]
    pub fn disk_size(&self) -> MiB {
        MiB(self.disk_bytes.div_ceil(MiB(1).bytes()))
    }

    /// Checks that the image fits into a disk of this size.
    pub(crate) fn check_fits(&self, disk_bytes: u64) -> Result<(), StorageError> {
        let path = self.path.clone();
        let image_bytes = self.disk_bytes;
        if image_bytes <= disk_bytes {
            Ok(())
        } else {
            Err(StorageError::ImageTooLarge { path, image_bytes, disk_bytes })
        }
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    /// Whether QEMU depends on the end of the file for this format. It must then be told the true
    /// length, and it notices a truncation by itself.
    pub(super) fn needs_exact_length(&self) -> bool {
        match self.format {
            ImageFormat::Vmdk => size::is_stream_optimized(&self.head),
            format => format == ImageFormat::Vhdx,
        }
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn read_error(&self) -> impl Fn(io::Error) -> StorageError {
        let path = self.path.clone();
        move |source| StorageError::BadImage { path: path.clone(), source: Some(source) }
    }

    pub(super) fn unsupported_error(&self, problem: ImageProblem) -> StorageError {
        StorageError::UnsupportedImage { path: self.path.clone(), problem }
    }

    /// Fills the buffer. The header always comes from the copy that was validated.
    pub(super) fn read_exact(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let cached = self.head.get(start..).unwrap_or_default();
        let n_cached = cached.len().min(bytes.len());
        let (first, rest) = bytes.split_at_mut(n_cached);
        first.copy_from_slice(&cached[..n_cached]);
        self.file.read_exact_at(rest, offset + n_cached as u64)
    }
}

impl ImageBytes for ImageFile {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, n_bytes: usize) -> io::Result<Vec<u8>> {
        let remaining = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; n_bytes.min(remaining)];
        self.read_exact(offset, &mut bytes)?;
        Ok(bytes)
    }
}
