//! Extracts files from a backup.
//!
//! The disks are exported over NBD to `guestfish`, which mounts them in a virtual machine, because
//! the node's kernel must not parse a guest's file system.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use gantry_backup::{BackupError, OpenRepository, Reader};
use gantry_framework::machine::{ExtractArgs, Extraction, MachineError, MachineErrorKind};
use gantry_host::nbd::{self, Export};
use gantry_host::{Command, CommandError, CommandRunner as _, RealRunner};
use gantry_model::config::backups::BackupId;
use parking_lot::Mutex;
use tokio::net::UnixListener;

const GUESTFISH: &str = "/usr/bin/guestfish";

/// Timeout for a listing. It is long because the first call builds the libguestfs appliance, which
/// may also have to run without KVM.
const LIST_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Timeout for a copy, long enough to copy terabytes from S3.
const COPY_TIMEOUT: Duration = Duration::from_secs(48 * 3600);

/// The reader and its first error, which is kept because `guestfish` only sees a failed read.
type SharedReader = Arc<Mutex<(Reader, Option<BackupError>)>>;

#[derive(Clone)]
struct Disk {
    shared: SharedReader,
    index: usize,
    length: u64,
}

impl Export for Disk {
    fn length(&self) -> u64 {
        self.length
    }

    fn is_writable(&self) -> bool {
        false
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let (reader, first_error) = &mut *self.shared.lock();
        reader.read(self.index, offset, bytes).map_err(|error| {
            first_error.get_or_insert(error);
            ErrorKind::InvalidData.into()
        })
    }

    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }

    fn zero(&self, _: u64, _: u64) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }
}

fn backup_error(error: impl Into<Box<dyn Error + Send + Sync>>) -> MachineError {
    let kind = MachineErrorKind::Failed;
    let message = "read from the backup".to_owned();
    MachineError { kind, message, source: Some(error.into()), hints: Vec::new() }
}

/// Replaces control characters, because file names in the guest could contain terminal escapes.
fn sanitize(line: &str) -> String {
    line.replace(char::is_control, "?")
}

fn guestfish_error(error: CommandError) -> MachineError {
    let (mut error, hint) = match error {
        CommandError::NotFound { .. } => (backup_error(error), "install the package guestfish"),
        CommandError::Failed { stderr_tail: stderr, .. }
            if stderr.contains("no operating system") =>
        {
            (
                backup_error(
                    "it has no operating system that says where its file systems are mounted",
                ),
                "choose one with --file-system; the command lists them if you leave out PATH",
            )
        }
        CommandError::Failed { stderr_tail: stderr, .. } => {
            let hint =
                if stderr.contains("is a directory") { "a directory needs --tar" } else { "" };
            (backup_error(stderr.lines().map(sanitize).collect::<Vec<_>>().join("\n")), hint)
        }
        error => return backup_error(error),
    };
    if !hint.is_empty() {
        error.hints.push(hint.to_owned());
    }
    error
}

fn guestfish_command(args: &ExtractArgs, dir: &Path, n_disks: usize, output: &Path) -> Command {
    // With libvirt, QEMU would run as a user who cannot reach the socket.
    let mut command = Command::new(GUESTFISH).cwd(dir).env("LIBGUESTFS_BACKEND", "direct");
    command = command.inherit_env(&["LIBGUESTFS_BACKEND_SETTINGS", "LIBGUESTFS_CACHEDIR"]);
    command = command.args(["--ro", "--format=raw"]).timeout(LIST_TIMEOUT);
    for disk in 0..n_disks {
        command = command.arg("-a").arg(format!("nbd://?socket={}/{disk}", dir.display()));
    }
    let mounted = |command: Command| match &args.file_system {
        Some(device) => command.args(["-m", device, "--"]),
        None => command.args(["-i", "--"]),
    };
    match &args.extraction {
        Extraction::FileSystems => command.args(["run", ":", "list-filesystems"]),
        Extraction::List { path } => mounted(command).args(["ll", path]),
        Extraction::Copy { path, as_tar, .. } => {
            let verb = if *as_tar { "tar-out" } else { "download" };
            let options = ["numericowner:true", "xattrs:true", "acls:true"];
            let command = mounted(command).args([verb, path]).arg(output).timeout(COPY_TIMEOUT);
            command.args(options.into_iter().filter(|_| *as_tar))
        }
    }
}

/// Serves `disk` over NBD with one thread per connection. Returns only on error.
async fn serve_disk(listener: UnixListener, disk: Disk) -> io::Result<()> {
    loop {
        let stream = listener.accept().await?.0.into_std()?;
        let disk = disk.clone();
        stream.set_nonblocking(false)?;
        std::thread::Builder::new().spawn(move || nbd::serve(stream, &disk, || ()))?;
    }
}

pub(crate) async fn extract(args: ExtractArgs) -> Result<(BackupId, Vec<String>), MachineError> {
    let repository = OpenRepository::open(&args.repository).map_err(backup_error)?;
    let reader = Reader::new(repository, &args.instance, args.id).map_err(backup_error)?;
    let id = reader.id();
    let lengths = reader.lengths();
    if lengths.is_empty() {
        return Err(backup_error(format!("backup {id} has no disks")));
    }
    let shared = Arc::new(Mutex::new((reader, None)));
    let mut builder = tempfile::Builder::new();
    let builder = builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    let dir = builder.tempdir().map_err(backup_error)?;
    let listen = |(index, length): (usize, &u64)| {
        let listener =
            UnixListener::bind(dir.path().join(index.to_string())).map_err(backup_error)?;
        Ok((listener, Disk { shared: shared.clone(), index, length: *length }))
    };
    let disks = lengths.iter().enumerate().map(listen).collect::<Result<Vec<_>, _>>()?;
    let output = match &args.extraction {
        Extraction::Copy { to, .. } => {
            let to = std::path::absolute(to).map_err(backup_error)?;
            Some((
                tempfile::NamedTempFile::new_in(to.parent().unwrap_or(&to))
                    .map_err(backup_error)?,
                to,
            ))
        }
        Extraction::FileSystems | Extraction::List { .. } => None,
    };
    let temporary = output.as_ref().map_or(dir.path(), |(file, _)| file.path());
    let servers = disks.into_iter().map(|(listener, disk)| serve_disk(listener, disk));
    let result = tokio::select! {
        biased;
        result = RealRunner.run(guestfish_command(&args, dir.path(), lengths.len(), temporary))
            => result,
        Err(error) = try_join_all(servers) => return Err(backup_error(error)),
    };
    let read_error = shared.lock().1.take();
    if let Some(error) = read_error {
        return Err(backup_error(error));
    }
    let guestfish_output = result.map_err(guestfish_error)?;
    if let Some((file, to)) = output {
        file.as_file().sync_all().map_err(backup_error)?;
        file.persist_noclobber(to).map_err(|error| backup_error(error.error))?;
    }
    Ok((id, guestfish_output.text().lines().map(sanitize).collect()))
}
