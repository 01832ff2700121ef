//! Checks the options of a new disk against its template.

use super::DiskRequest;
use crate::config::disks::{
    ACCESS, Backing, DiskAccess, DiskTemplate, ExtParamsError, InvalidDevicePath, LvmNameError,
    check_device_path, check_ext_params, check_group_name, check_volume_name,
};
use crate::params::InheritedValue;

/// Why a template cannot have a disk with these options.
#[derive(Debug, thiserror::Error)]
pub enum DiskOptionError {
    #[error("template {0} has no volume groups")]
    NoVolumeGroups(DiskTemplate),
    #[error("metavg is only for template drbd")]
    NoMetadataVolume,
    #[error("spindles must be at least 1, and is only for new plain disks")]
    Spindles,
    #[error("template {0} cannot adopt an existing disk")]
    CannotAdopt(DiskTemplate),
    #[error("template {0} only adopts devices, when an instance is added")]
    MustAdopt(DiskTemplate),
    #[error("template {0} has no access=userspace")]
    NoUserspaceAccess(DiskTemplate),
    #[error("access {0:?} is not kernelspace or userspace")]
    UnknownAccess(String),
    #[error("{0} is not an option of a disk; only template ext has further parameters")]
    NoProvider(String),
    #[error(transparent)]
    Provider(#[from] ExtParamsError),
    #[error("{path:?} {problem}")]
    DevicePath { path: String, problem: InvalidDevicePath },
    #[error("{name:?} {problem}")]
    LvmName { name: String, problem: LvmNameError },
}

impl DiskTemplate {
    /// Checks the options of a new disk that depend on the template. Its size and name do not.
    ///
    /// # Errors
    /// The first option that this template does not have, or whose value is not valid.
    pub fn check_options(self, disk: &DiskRequest) -> Result<(), DiskOptionError> {
        let features = self.features();
        if disk.vg.is_some() && features.backing != Backing::VolumeGroup {
            return Err(DiskOptionError::NoVolumeGroups(self));
        }
        if disk.metavg.is_some() && !features.network_replication {
            return Err(DiskOptionError::NoMetadataVolume);
        }
        let may_have_spindles = features.spindles && disk.adopt.is_none();
        if disk.spindles.is_some_and(|spindles| spindles == 0 || !may_have_spindles) {
            return Err(DiskOptionError::Spindles);
        }
        if disk.adopt.is_some() && !features.adopts {
            return Err(DiskOptionError::CannotAdopt(self));
        }
        if let Some(text) = disk.ext_params.get(ACCESS) {
            let access = DiskAccess::parse(text)
                .ok_or_else(|| DiskOptionError::UnknownAccess(text.clone()))?;
            if access == DiskAccess::Userspace && !features.userspace_access {
                return Err(DiskOptionError::NoUserspaceAccess(self));
            }
        }
        if features.backing == Backing::Provider {
            check_ext_params(&disk.ext_params)?;
        } else if let Some(key) = disk.ext_params.keys().find(|key| *key != ACCESS) {
            return Err(DiskOptionError::NoProvider(key.clone()));
        }
        if features.backing == Backing::ExistingDevices {
            let path = disk.adopt.clone().ok_or(DiskOptionError::MustAdopt(self))?;
            return check_device_path(&path)
                .map_err(|problem| DiskOptionError::DevicePath { path, problem });
        }
        check_lvm_name(disk.vg.as_deref(), check_group_name)?;
        check_lvm_name(disk.metavg.as_deref(), check_group_name)?;
        check_lvm_name(disk.adopt.as_deref(), check_volume_name)
    }
}

fn check_lvm_name(
    name: Option<&str>,
    check: fn(&str) -> Result<(), LvmNameError>,
) -> Result<(), DiskOptionError> {
    let Some(name) = name else { return Ok(()) };
    check(name).map_err(|problem| DiskOptionError::LvmName { name: name.to_owned(), problem })
}
