//! Decompresses or converts an image while copying it onto a disk.

use std::io::{self, Read, Seek};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gantry_host::nbd::{self, Export};
use gantry_host::{BulkWriter, Command, CommandError, ProgressReporter, SandboxedChild};
use gantry_model::units::MiB;
use parking_lot::Mutex;

use super::file::ImageFile;
use super::format::{ImageFormat, ImageProblem};
use super::gzip;
use super::size::ImageBytes;
use crate::error::StorageError;

/// How long a program that reads an image may make no progress. A shorter timeout kills it on a
/// node with overloaded disks. With a longer one, a hung program blocks the job and its locks.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The unit of decompression and of zero detection. Smaller chunks need more system calls; larger
/// ones are less often all zeros.
const CHUNK_BYTES: usize = 256 * 1024;

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// The disk that an image is written to.
pub(crate) struct Target<'a> {
    pub(crate) writer: BulkWriter<'a>,
    /// Only used in error messages.
    pub(crate) path: &'a Path,
    pub(crate) size_bytes: u64,
}

impl Target<'_> {
    fn write_error(&self) -> impl Fn(io::Error) -> StorageError {
        let path = self.path.to_owned();
        move |source| StorageError::Io { attempt: "write an image to", path: path.clone(), source }
    }
}

/// The maximum size of a raw file. Without a limit, a small image could keep a node busy for hours
/// computing the checksum of its holes.
const RAW_BYTES_MAX: u64 = 1 << 40;

impl ImageFile {
    /// Converts the image to a new sparse raw file, rounded up to whole MiB, and flushes the file.
    /// `path` is only used in error messages. Blocks the thread.
    ///
    /// # Errors
    /// `UnsupportedImage` or `ConversionFailed` if the image is damaged, and `Io` if writing fails.
    pub fn convert_to_raw(&self, file: &std::fs::File, path: &Path) -> Result<(), StorageError> {
        let raw = Target { writer: BulkWriter::sparse(file), path, size_bytes: RAW_BYTES_MAX };
        self.check_fits(RAW_BYTES_MAX)?;
        file.set_len(self.disk_size().bytes()).map_err(raw.write_error())?;
        self.copy_to(&raw)?;
        let length =
            file.metadata().map(|metadata| metadata.len().next_multiple_of(MiB(1).bytes()));
        length
            .and_then(|length| file.set_len(length))
            .and_then(|()| file.sync_all())
            .map_err(raw.write_error())
    }

    /// Decompresses an image such as a `.qcow2.xz` into the new `file` at `path`. Returns false and
    /// does nothing unless `compressed` is a compressed non-raw image. Blocks the thread.
    ///
    /// # Errors
    /// `UnsupportedImage` or `ConversionFailed` if the image is damaged, and `Io` if writing fails.
    pub fn decompress_nested_image(
        compressed: &Path,
        file: &std::fs::File,
        path: &Path,
    ) -> Result<bool, StorageError> {
        let Some(compressed) = Self::open_nested(compressed)? else { return Ok(false) };
        let target = Target { writer: BulkWriter::sparse(file), path, size_bytes: RAW_BYTES_MAX };
        file.set_len(compressed.decompress_to(&target)?)
            .map_err(target.write_error())
            .map(|()| true)
    }

    /// Copies the image to the start of a disk, which must be large enough, and flushes the disk.
    /// The rest of the disk is unchanged.
    pub(crate) fn copy_to(&self, disk: &Target<'_>) -> Result<(), StorageError> {
        match self.format() {
            ImageFormat::Raw => self.copy_raw(disk)?,
            ImageFormat::Gzip | ImageFormat::Xz | ImageFormat::Zstd => {
                self.decompress_to(disk)?;
            }
            ImageFormat::Qcow2 | ImageFormat::Vdi | ImageFormat::Vhdx | ImageFormat::Vmdk => {
                self.convert_to(disk)?;
            }
        }
        disk.writer.file().sync_all().map_err(disk.write_error())
    }

    fn copy_raw(&self, disk: &Target<'_>) -> Result<(), StorageError> {
        let length = ImageBytes::length(self);
        disk.writer.copy(self.file(), length).map_err(disk.write_error())?;
        let length_now = self.file().metadata().map_err(self.read_error())?.len();
        if length_now < length {
            let source = io::Error::other("it shrank while it was being read");
            return Err(self.read_error()(source));
        }
        Ok(())
    }

    /// Decompresses the image onto the disk and returns the decompressed size in bytes.
    fn decompress_to(&self, disk: &Target<'_>) -> Result<u64, StorageError> {
        let (program, mut content) = self.start_decompressor()?;
        let progress = program.progress();
        let mut offset = 0_u64;
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let n_bytes = read_full(&mut content, &mut chunk).map_err(self.read_error())?;
            if n_bytes == 0 {
                break;
            }
            progress.report();
            let end = offset + n_bytes as u64;
            if end > disk.size_bytes {
                let disk_size = MiB::from_bytes_floor(disk.size_bytes);
                return Err(
                    self.unsupported_error(ImageProblem::TooLargeDecompressed { disk_size })
                );
            }
            let bytes = &chunk[..n_bytes];
            let written = if bytes == &ZEROS[..n_bytes] {
                disk.writer.zero(offset..end)
            } else {
                disk.writer.write(offset, bytes)
            };
            written.map_err(disk.write_error())?;
            offset = end;
        }
        self.finish_decompressor(program, offset).map(|()| offset)
    }

    /// Waits for a decompressor whose output has ended after `n_bytes`.
    pub(super) fn finish_decompressor(
        &self,
        program: SandboxedChild,
        n_bytes: u64,
    ) -> Result<(), StorageError> {
        let Err(error) = program.wait() else { return Ok(()) };
        let is_warning = self.format() == ImageFormat::Gzip
            && matches!(&error, CommandError::Failed { status, .. }
                if status.code() == Some(gzip::WARNING_EXIT_CODE));
        if is_warning && gzip::ends_with_stream(self, n_bytes).map_err(self.read_error())? {
            return Ok(());
        }
        Err(self.conversion_error(error))
    }

    /// Starts the decompressor, and returns it with the pipe that carries its output.
    pub(super) fn start_decompressor(
        &self,
    ) -> Result<(SandboxedChild, io::PipeReader), StorageError> {
        let (content, stdout) = io::pipe().map_err(self.read_error())?;
        // The program shares this file offset and starts reading there.
        (&mut self.file()).rewind().map_err(self.read_error())?;
        let image = self.file().try_clone().map_err(self.read_error())?;
        let program = self.start(&["-d", "-c"], image.into(), stdout.into())?;
        Ok((program, content))
    }

    fn start(
        &self,
        arguments: &[&str],
        stdin: OwnedFd,
        stdout: OwnedFd,
    ) -> Result<SandboxedChild, StorageError> {
        let (program, _) = self.format().program().unwrap_or_default();
        let command = Command::new(program).args(arguments.iter().copied());
        let started = SandboxedChild::start(command.timeout(STALL_TIMEOUT), stdin, stdout);
        started.map_err(|source| self.conversion_error(source))
    }

    pub(super) fn conversion_error(&self, source: CommandError) -> StorageError {
        StorageError::ConversionFailed {
            path: self.path().to_owned(),
            format: self.format(),
            source,
        }
    }

    /// Runs `qemu-img convert`, which can access nothing but the image and the disk, both over NBD.
    fn convert_to(&self, disk: &Target<'_>) -> Result<(), StorageError> {
        let pair = || UnixStream::pair().map_err(self.read_error());
        let (image, image_end) = pair()?;
        let (target, target_end) = pair()?;
        let source = source_options(self.format());
        let arguments = ["convert", "-n", &source, "--target-image-opts", TARGET_OPTIONS];
        let program = self.start(&arguments, image_end.into(), target_end.into())?;
        let progress = program.progress();
        let writer = &disk.writer;
        let length = self.disk_bytes();
        let disk_export = DiskExport { writer, length, error: Mutex::default() };
        let image_export = ImageExport { image: self, is_truncated: AtomicBool::new(false) };
        let (image_result, disk_result) = std::thread::scope(|scope| {
            let image_result = scope.spawn(|| serve(&image, &image_export, &progress));
            let disk_result = serve(&target, &disk_export, &progress);
            (image_result.join(), disk_result)
        });
        if let Some(error) = disk_export.error.into_inner() {
            return Err(disk.write_error()(error));
        }
        if image_export.is_truncated.into_inner() {
            let reason = "its end is missing, as after an interrupted download";
            return Err(
                self.unsupported_error(ImageProblem::Damaged { format: self.format(), reason })
            );
        }
        program.wait().map_err(|source| self.conversion_error(source))?;
        disk_result.map_err(disk.write_error())?;
        let lost = || io::Error::other("the thread that reads it has ended");
        image_result.map_err(|_| lost()).flatten().map_err(self.read_error())
    }
}

fn serve(client: &UnixStream, export: &dyn Export, progress: &ProgressReporter) -> io::Result<()> {
    let served = nbd::serve(client, export, || progress.report());
    // A client that broke the protocol must not wait for a reply. `shutdown` fails if the client
    // has already disconnected.
    let _gone = client.shutdown(Shutdown::Both);
    served
}

/// Describes the disk as an NBD export on QEMU's standard output. The format is always explicit,
/// because QEMU would otherwise probe it.
const TARGET_OPTIONS: &str = "driver=raw,file.driver=nbd,file.server.type=fd,file.server.str=1";

/// Describes the image as an NBD export on QEMU's standard input. The header check has ruled out a
/// backing file, but this disables it as well.
fn source_options(format: ImageFormat) -> String {
    let backing = match format {
        ImageFormat::Qcow2 | ImageFormat::Vmdk => r#""backing":null,"#,
        _ => "",
    };
    let server = r#"{"type":"fd","str":"0"}"#;
    format!(r#"json:{{"driver":"{format}",{backing}"file":{{"driver":"nbd","server":{server}}}}}"#)
}

/// Reads until the buffer is full or the input ends.
pub(super) fn read_full(reader: &mut impl Read, bytes: &mut [u8]) -> io::Result<usize> {
    let mut n_filled = 0;
    while n_filled < bytes.len() {
        match reader.read(&mut bytes[n_filled..]) {
            Ok(0) => break,
            Ok(n_bytes) => n_filled += n_bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(n_filled)
}

/// Extra bytes that are reported to QEMU beyond the end of an image. QEMU reads zeros past the end
/// without asking, so a truncated download would silently become an incomplete disk. The extra
/// length makes it request those bytes, which reveals the truncation. A smaller value would miss
/// parts of large images, and QEMU rejects a larger one.
const BEYOND_END_BYTES: u64 = 1 << 50;

/// The image as an NBD export. Its header is served from the validated copy in memory, so it cannot
/// be changed later to refer to other files.
struct ImageExport<'a> {
    image: &'a ImageFile,
    is_truncated: AtomicBool,
}

impl Export for ImageExport<'_> {
    fn length(&self) -> u64 {
        let length = ImageBytes::length(self.image);
        if self.image.needs_exact_length() { length } else { length + BEYOND_END_BYTES }
    }

    fn is_writable(&self) -> bool {
        false
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let remaining = ImageBytes::length(self.image).saturating_sub(offset);
        let n_bytes = bytes.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        if n_bytes == 0 && !bytes.is_empty() {
            self.is_truncated.store(true, Ordering::Relaxed);
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // The last cluster may be partial.
        let (present, beyond) = bytes.split_at_mut(n_bytes);
        beyond.fill(0);
        self.image.read_exact(offset, present)
    }

    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn zero(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// The range of the disk that the image covers, as an NBD export. QEMU only learns that a write has
/// failed, so the first error is stored here.
struct DiskExport<'a> {
    writer: &'a BulkWriter<'a>,
    length: u64,
    error: Mutex<Option<io::Error>>,
}

impl DiskExport<'_> {
    fn record_error(&self, written: io::Result<()>) -> io::Result<()> {
        written.map_err(|error| {
            let kind = error.kind();
            let mut first = self.error.lock();
            first.get_or_insert(error);
            kind.into()
        })
    }
}

impl Export for DiskExport<'_> {
    fn length(&self) -> u64 {
        self.length
    }

    fn is_writable(&self) -> bool {
        true
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.writer.file().read_exact_at(bytes, offset)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.record_error(self.writer.write(offset, bytes))
    }

    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        self.record_error(self.writer.zero(offset..offset + length))
    }
}
