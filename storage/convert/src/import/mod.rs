//! Copies the machine of another program into an export, for `gantry import`.
//!
//! The export is named after the instance and the source, so the same command finds what an
//! interrupted one has copied. It has no `config.ini` until it is complete.

pub(crate) mod dumps;
pub(crate) mod folder;
mod networks;
mod open;
mod source;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use data_encoding::HEXLOWER;
use gantry_host::fs::durable;
use gantry_host::stall;
use gantry_model::config::exports::ORIGINAL_NAME_KEY;
use gantry_model::config::{FIRMWARE_DISK_SIZE, FirmwareDisk};
use gantry_model::names::InstanceName;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use ring::digest;
use uuid::Uuid;

use self::dumps::Dumps;
pub use self::networks::Connection;
pub use self::source::Source;
use crate::error::ConvertError;
use crate::firmware::ContentError;
use crate::machine::{Disk, Machine, MachineError};
use crate::settings::Setting;
use crate::staging::Staging;
use crate::{Event, EventCallback, config, files, firmware, package};

/// How long a copy may make no progress. It must exceed the timeouts of the programs that it runs,
/// whose errors say more.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);

/// The interval between two [`Event::Copied`].
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Reads the disks of one kind of source. It never changes them.
pub(crate) trait DiskSource: Send {
    /// Returns a text that changes whenever the disks may have. Fails if a guest uses them.
    fn stamp(&self, machine: &Machine) -> Result<String, ConvertError>;

    /// Whether the stamp also shows changes while no import runs.
    fn may_continue(&self, _machine: &Machine) -> bool {
        true
    }

    /// Fills and completes the dumps that are not complete yet.
    fn copy(
        &self,
        machine: &Machine,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError>;
}

/// Reports that the following writes are to this disk.
pub(crate) fn report_start(index: usize, total_bytes: u64, report: EventCallback<'_>) {
    stall::set_write_position(0);
    report(Event::Copied(Progress::new(Activity::Copy { disk: index as u32 }, 0, total_bytes)));
}

/// The operator's choices for an import.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// `None` takes the name in the source.
    pub name: Option<InstanceName>,
    /// The directory below which a libvirt domain may name any file.
    pub host_root: Option<PathBuf>,
    /// The program that reaches a Proxmox host, with its arguments. Empty is `ssh`.
    pub ssh: Vec<String>,
    /// By the name of a bridge or network of the source. The last one for a name counts.
    pub connections: Vec<(String, Connection)>,
    /// Whether all interfaces are left out.
    pub no_nics: bool,
}

/// A disk of the new instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceDisk {
    /// Only an estimate before the copy.
    pub size: MiB,
    /// Its name in the instance.
    pub name: Option<String>,
    /// The name that the source has for its storage.
    pub storage: Option<String>,
}

/// A source that has been read, but whose disks have not been copied yet.
pub struct Import {
    machine: Machine,
    source: Box<dyn DiskSource>,
    stamp: String,
    name: InstanceName,
    export_name: InstanceName,
    exports: PathBuf,
}

/// An export that has the description of an import, and empty disks. Dropping this removes it.
pub struct Preview(Staging);

impl Preview {
    /// The name of its directory among the exports.
    #[must_use]
    pub fn dir_name(&self) -> String {
        self.0.dir().file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

impl Import {
    /// Reads the description of a machine, and checks that its guest is stopped. `exports` is this
    /// node's export directory. Writes nothing, and blocks its thread.
    ///
    /// # Errors
    /// [`ConvertError::Usage`] for an option that does not fit the source. The other variants say
    /// why the source cannot be read or imported.
    pub fn open(
        source: &Source,
        options: &ImportOptions,
        exports: &Path,
    ) -> Result<Self, ConvertError> {
        let (mut machine, disks) = open::open(source, options)?;
        let invalid = |error| ConvertError::invalid(source.to_string(), error);
        let name = options.name.clone().map_or_else(|| InstanceName::new(&machine.name), Ok);
        let name = name.map_err(|error| invalid(MachineError::Name(error)))?;
        // The instance takes the place of the machine, whatever it is called.
        machine.name = name.to_string();
        machine.stored.remove(ORIGINAL_NAME_KEY);

        let absolute = match source {
            Source::Path(path) => path.canonicalize().map_err(ConvertError::io("open", path))?,
            Source::Proxmox { .. } => source.to_string().into(),
        };
        let hash = digest::digest(&digest::SHA256, format!("{absolute:?} {name}").as_bytes());
        let export_name = format!("import-{}", HEXLOWER.encode(&hash.as_ref()[..6]));
        let export_name = InstanceName::new(&export_name).expect("it is a valid host name");
        if !machine.stored.is_empty() && !machine.stored.contains_key("uuid") {
            // Without one, the cluster would take it for a copy, and change its serial numbers.
            let bytes = *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
            let uuid: Uuid = uuid::Builder::from_random_bytes(bytes).into_uuid();
            machine.stored.insert("uuid".to_owned(), uuid.to_string());
            machine.report.change("UUID", format!("the source has none, so it becomes {uuid}"));
        }
        if options.no_nics && !std::mem::take(&mut machine.nics).is_empty() {
            machine.report.lose("interfaces", "all are left out, because of --no-nics");
        }
        networks::connect(&options.connections, &mut machine)?;
        for disk in &mut machine.disks {
            disk.capacity_bytes = instance_disk_bytes(disk, disk.capacity_bytes);
        }
        machine.check().map_err(invalid)?;
        let stamp = disks.stamp(&machine)?;
        Ok(Self { machine, source: disks, stamp, name, export_name, exports: exports.to_owned() })
    }

    /// The name of the new instance.
    #[must_use]
    pub fn name(&self) -> &InstanceName {
        &self.name
    }

    /// The name of the export that [`Self::copy`] fills.
    #[must_use]
    pub fn export_name(&self) -> &InstanceName {
        &self.export_name
    }

    /// The directory of that export. It exists once a copy has begun.
    #[must_use]
    pub fn export_dir(&self) -> PathBuf {
        self.exports.join(self.export_name.as_str())
    }

    /// Whether the source says what the guest recognizes its machine by.
    #[must_use]
    pub fn has_identity(&self) -> bool {
        self.machine.stored.contains_key("uuid")
    }

    /// Each setting of the source, with what becomes of it.
    #[must_use]
    pub fn settings(&self) -> &[Setting] {
        &self.machine.report.0
    }

    /// The disks of the new instance, in their order.
    #[must_use]
    pub fn disks(&self) -> Vec<SourceDisk> {
        let disks = self.machine.disks.iter().map(|disk| SourceDisk {
            size: MiB::from_bytes_floor(disk.capacity_bytes),
            name: disk.name.clone(),
            storage: disk.storage.clone(),
        });
        disks.collect()
    }

    /// Writes an export with which the cluster can plan the instance before anything is copied.
    ///
    /// # Errors
    /// [`ConvertError::Io`] if the export directory cannot be written, and
    /// [`ConvertError::Invalid`] if the description does not fit into an export.
    pub fn preview(&self) -> Result<Preview, ConvertError> {
        let staging = Staging::new(&self.exports)?;
        for (index, disk) in self.machine.disks.iter().enumerate() {
            let path = staging.dir().join(config::dump_name(index));
            let sized = files::create(&path)?.set_len(disk.capacity_bytes);
            sized.map_err(ConvertError::io("write", &path))?;
        }
        self.write_config(staging.dir())?;
        Ok(Preview(staging))
    }

    /// Copies the disks, or the rest of them, and completes the export. Returns the disks with
    /// their real sizes. Dropping the future stops the copy at its next write.
    ///
    /// # Errors
    /// After a failure of the connection or of this machine's storage, the export stays, and the
    /// same import continues it. After any other, it is removed.
    pub async fn copy(
        mut self,
        mut report: impl FnMut(Event),
    ) -> Result<Vec<SourceDisk>, ConvertError> {
        let dir = self.export_dir();
        let failed = |reason: String| ConvertError::io("fill", &dir)(std::io::Error::other(reason));
        let (sender, mut events) = tokio::sync::mpsc::channel(16);
        let work = move || {
            self.fill_export(&mut |event| drop(sender.blocking_send(event)))?;
            Ok(self.disks())
        };
        let watched = stall::run_unless_stalled(STALL_TIMEOUT, async {
            let task = tokio::task::spawn_blocking(stall::inherit_watchdog(work));
            let mut current: Option<Progress> = None;
            loop {
                let event = match tokio::time::timeout(PROGRESS_INTERVAL, events.recv()).await {
                    Ok(Some(event)) => event,
                    Ok(None) => return task.await,
                    Err(_) => match current {
                        Some(disk) => {
                            Event::Copied(Progress { done: stall::write_position(), ..disk })
                        }
                        None => continue,
                    },
                };
                current = if let Event::Copied(disk) = event { Some(disk) } else { None };
                report(event);
            }
        });
        let joined = watched.await.map_err(|stalled| failed(stalled.to_string()))?;
        joined.map_err(|panic| failed(panic.to_string()))?
    }

    fn fill_export(&mut self, report: EventCallback<'_>) -> Result<(), ConvertError> {
        let dir = self.export_dir();
        let may_continue = self.source.may_continue(&self.machine);
        // The operator may have taken hours to confirm.
        self.check_unchanged()?;
        let mut dumps = Dumps::open(&dir, &self.stamp, may_continue)?;
        if dumps.has_progress() {
            report(Event::Progress("Continuing an earlier copy".to_owned()));
        }
        let filled = self.fill_dumps(&mut dumps, report);
        if filled.as_ref().is_err_and(|error| !error.is_transient() || !dumps.has_progress()) {
            dumps.discard()?;
        }
        filled
    }

    fn check_unchanged(&self) -> Result<(), ConvertError> {
        if self.source.stamp(&self.machine)? == self.stamp {
            Ok(())
        } else {
            Err(ConvertError::SourceChanged)
        }
    }

    fn fill_dumps(
        &mut self,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        self.source.copy(&self.machine, dumps, report)?;
        self.check_unchanged()?;
        for (index, disk) in self.machine.disks.iter_mut().enumerate() {
            if let Some(kind) = disk.firmware() {
                adapt_firmware(kind, &dumps.path(index), report)?;
            }
            let dump = dumps.open_dump(index)?;
            let length = dump.file.metadata().map_err(dump.write_error())?.len();
            disk.capacity_bytes = instance_disk_bytes(disk, length);
            dump.set_length(disk.capacity_bytes)?;
            dump.flush()?;
        }
        self.write_config(dumps.dir())
    }

    fn write_config(&self, dir: &Path) -> Result<(), ConvertError> {
        let text = package::render_config(&self.machine);
        let text = text.map_err(|error| ConvertError::invalid(&self.machine.name, error))?;
        let path = dir.join(config::FILE);
        durable::write(&path, text.as_bytes()).map_err(ConvertError::io("write", &path))
    }
}

/// An instance's disks have whole MiB. Storages enlarge firmware disks, by as much as an extent.
fn instance_disk_bytes(disk: &Disk, source_bytes: u64) -> u64 {
    match disk.firmware() {
        Some(_) => FIRMWARE_DISK_SIZE.bytes(),
        None => MiB(source_bytes.div_ceil(MiB(1).bytes()).max(1)).bytes(),
    }
}

/// Replaces the dump in one step, so that an interrupted import can do it again.
fn adapt_firmware(
    kind: FirmwareDisk,
    path: &Path,
    report: EventCallback<'_>,
) -> Result<(), ConvertError> {
    let mut bytes = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(FIRMWARE_DISK_SIZE.bytes()).read_to_end(&mut bytes));
    read.map_err(ConvertError::io("read", path))?;
    let content = match firmware::adapt(kind, &bytes) {
        Ok(content) => content,
        Err(error @ ContentError::Truncated) => {
            return Err(ConvertError::invalid(kind.name(), error));
        }
        Err(error @ ContentError::Unknown) => {
            report(Event::Warning(format!("Disk {} starts afresh, because {error}", kind.name())));
            Vec::new()
        }
    };
    durable::write(path, &content).map_err(ConvertError::io("write", path))
}
