//! The disks that a new instance inherits, and which content goes to which.

use gantry_model::config::DiskTemplate;
use gantry_model::config::description::DiskDescription;
use gantry_model::config::disks::{DiskKind, PROVIDER};
use gantry_model::errors::Fault;
use gantry_model::opcodes::DiskRequest;
use gantry_model::units::MiB;

use super::{Inherited, Original, Relation, untrusted};
use crate::wrong_input;

/// Why a dump cannot be imported into a disk.
#[derive(Debug, thiserror::Error)]
enum DumpError {
    #[error("the export has no dump {file}")]
    Missing { file: String },
    #[error("dump {file} is damaged: it has {bytes} bytes instead of {written}")]
    Damaged { file: String, bytes: u64, written: u64 },
    #[error("it has {size}, but its dump needs {needed}")]
    DiskTooSmall { size: MiB, needed: MiB },
}

/// Checks that a dump is complete and fits the disk. For a file-level dump, only the OS script
/// knows whether it fits.
fn check_dump(
    original: &Original,
    old: &DiskDescription,
    new: &DiskRequest,
    is_raw: bool,
) -> Result<(), DumpError> {
    let file = old.dump.clone();
    let size = old.request.size;
    let found =
        original.dump_bytes.as_ref().map_or(Some(size.bytes()), |all| all.get(&file).copied());
    let Some(bytes) = found else { return Err(DumpError::Missing { file }) };
    let written = original.export.written_bytes.get(&file).copied();
    if written.map_or(is_raw && bytes < size.bytes(), |written| written != bytes) {
        Err(DumpError::Damaged { file, bytes, written: written.unwrap_or(size.bytes()) })
    } else if (is_raw || bytes == size.bytes()) && size > new.size {
        Err(DumpError::DiskTooSmall { size: new.size, needed: size })
    } else {
        Ok(())
    }
}

/// The request for a disk like `old`, in the pool of `place`. A description cannot choose a volume.
fn in_pool_of(place: DiskRequest, old: &DiskDescription) -> DiskRequest {
    let DiskRequest { vg, ext_params, .. } = place;
    DiskRequest { vg, ext_params, metavg: None, spindles: None, adopt: None, ..old.request.clone() }
}

/// Adds the original's disks if the opcode has none, and assigns the dumps to the disks in order.
/// Firmware disks are matched by name.
pub(super) fn inherit(original: &Original, new: &mut Inherited) -> Result<(), Fault> {
    let op = &mut new.op;
    let mut remaining: Vec<_> = original.description.disks.iter().collect();
    if op.disks.is_empty() && op.disk_template != DiskTemplate::Diskless {
        if remaining.is_empty() {
            return Err(wrong_input("the export has no disks; import it with -t diskless"));
        }
        for (index, old) in remaining.iter().enumerate() {
            let mut disk = in_pool_of(DiskRequest::default(), old);
            if op.disk_template == DiskTemplate::Ext {
                disk.ext_params.clone_from(&old.request.ext_params);
            }
            // The provider's scripts run as root, and may take any volume from a parameter.
            if !original.is_trusted && disk.ext_params.keys().any(|key| key != PROVIDER) {
                return Err(untrusted::provider_parameters_fault(index, &disk));
            }
            op.disks.push(disk);
        }
    }
    for old in remaining.iter().filter(|old| old.request.is_firmware()) {
        let is_missing = op.disks.iter().all(|disk| disk.name != old.request.name);
        if let Some(first) = op.disks.first().filter(|_| is_missing).cloned() {
            op.disks.push(in_pool_of(first, old));
        }
    }
    for (index, disk) in op.disks.iter().enumerate() {
        let fits = |old: &&DiskDescription| {
            if disk.is_firmware() {
                old.request.name == disk.name
            } else {
                !old.request.is_firmware()
            }
        };
        let old = remaining.iter().position(fits).map(|position| remaining.remove(position));
        if let Some(old) = old {
            check_dump(original, old, disk, op.os_type.is_none() || disk.is_firmware())
                .map_err(|error| wrong_input(format!("disk {index}: {error}")))?;
        }
        new.dumps.push(old.map(|old| old.dump.clone()));
        new.machine.disks.push(old.and_then(|old| old.device.clone()));
    }
    let holds_data = op.disk_template.rules().kind != DiskKind::Fake;
    let loses_data = !remaining.is_empty() || (!holds_data && !op.disks.is_empty());
    if loses_data && original.relation == Relation::Move {
        return Err(wrong_input(format!(
            "with disk template {}, the instance would lose disks; choose another one",
            op.disk_template
        )));
    } else if !remaining.is_empty() {
        let n_disks = remaining.len();
        new.warnings.push(format!(" - WARNING: {n_disks} of the exported disks are left out"));
    }
    Ok(())
}
