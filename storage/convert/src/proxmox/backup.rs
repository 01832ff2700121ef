//! A Proxmox guest in a vzdump archive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use gantry_host::{BulkWriter, stall};

use super::vma::{Archive, Device, VmaError};
use super::{Guest, Origin};
use crate::error::ConvertError;
use crate::import::dumps::Dumps;
use crate::import::folder::stamp_file;
use crate::import::{DiskSource, report_start};
use crate::machine::Machine;
use crate::{EventCallback, compression};

const CONFIG_FILE: &str = "qemu-server.conf";

pub(crate) struct Backup {
    path: PathBuf,
    /// The index in the machine of each device that is imported.
    disks: BTreeMap<u8, usize>,
}

/// Returns the key in the configuration. The TPM's device is `drive-tpmstate0-backup`.
fn drive_key(device: &Device) -> &str {
    device.name.trim_start_matches("drive-").trim_end_matches("-backup")
}

fn archive_error(path: &Path, error: VmaError) -> ConvertError {
    match error {
        VmaError::Io(source) => ConvertError::io("read", path)(source),
        problem => ConvertError::invalid(path, problem),
    }
}

fn open_archive(path: &Path) -> Result<Archive<Box<dyn Read>>, ConvertError> {
    let content = File::open(path).and_then(compression::read_content);
    Archive::open(content.map_err(ConvertError::io("read", path))?)
        .map_err(|error| archive_error(path, error))
}

impl Backup {
    pub(crate) fn open(path: &Path) -> Result<(Machine, Self), ConvertError> {
        let archive = open_archive(path)?;
        let Some(config) = archive.files.get(CONFIG_FILE) else {
            return Err(archive_error(path, VmaError::Damaged("it has no configuration")));
        };
        let saved: BTreeSet<String> =
            archive.devices.values().map(|device| drive_key(device).to_owned()).collect();
        if saved.len() < archive.devices.len() {
            return Err(archive_error(path, VmaError::Damaged("it has a disk twice")));
        }
        let origin = Origin { qemu: None, saved_drives: Some(&saved) };
        let guest = super::read(&String::from_utf8_lossy(config), &origin);
        let Guest { mut machine, volumes } =
            guest.map_err(|error| ConvertError::invalid(path, error))?;
        let mut disks = BTreeMap::new();
        for (id, device) in &archive.devices {
            match volumes.iter().position(|volume| volume.drive == drive_key(device)) {
                Some(index) => {
                    machine.disks[index].capacity_bytes = device.size_bytes;
                    disks.insert(*id, index);
                }
                None => machine.report.lose(&device.name, "it is in the backup, but not used"),
            }
        }
        for name in archive.files.keys().filter(|name| *name != CONFIG_FILE) {
            machine.report.lose(name, "the firewall's rules are not read");
        }
        Ok((machine, Self { path: path.to_owned(), disks }))
    }
}

impl DiskSource for Backup {
    fn stamp(&self, _: &Machine) -> Result<String, ConvertError> {
        let file = File::open(&self.path).map_err(ConvertError::io("open", &self.path))?;
        stamp_file(&file, &self.path)
    }

    /// A compressed archive can only be read from its start, so continuing saves just the writes.
    fn copy(
        &self,
        machine: &Machine,
        dumps: &mut Dumps,
        report: EventCallback<'_>,
    ) -> Result<(), ConvertError> {
        let indexes = 0..machine.disks.len();
        if indexes.clone().all(|index| dumps.is_complete(index)) {
            return Ok(());
        }
        let files = indexes.clone().map(|index| dumps.open_dump(index));
        let files = files.collect::<Result<Vec<_>, _>>()?;
        let writers: Vec<_> = files.iter().map(|dump| BulkWriter::sparse(&dump.file)).collect();
        let written_before = dumps.offset();
        let mut archive = open_archive(&self.path)?;
        let mut data = Vec::new();
        let mut current = None;
        let reject = |error| archive_error(&self.path, error);
        while let Some(runs) = archive.next_extent(&mut data).map_err(reject)? {
            stall::report_progress();
            for run in runs.into_iter().filter(|_| archive.position > written_before) {
                let Some(&index) = self.disks.get(&run.device) else { continue };
                if current.replace(index) != Some(index) {
                    report_start(index, machine.disks[index].capacity_bytes, report);
                }
                let written = writers[index].write(run.offset, &data[run.bytes]);
                written.map_err(files[index].write_error())?;
            }
            dumps.advance(archive.position, &files)?;
        }
        for (id, device) in &archive.devices {
            if let Some(&index) = self.disks.get(id) {
                files[index].set_length(device.size_bytes)?;
                files[index].flush()?;
            }
        }
        dumps.complete(indexes)
    }
}
