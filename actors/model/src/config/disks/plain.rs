//! The `plain` template: LVM logical volumes.

use super::{
    Backing, DiskKind, DiskLocation, DiskTemplate, Features, NewDisk, Reach, Rules, volume_name,
};
use crate::params::inherited_params;

inherited_params! {
    /// The parameters of new `plain` disks.
    PlainParams, PlainOverrides {
        /// Over how many physical volumes a disk is striped.
        stripes "stripes": u64 = 1;
    }
}

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::VolumeGroup,
        adopts: true,
        user_snapshots: true,
        snapshots_are_volumes: true,
        spindles: true,
        in_place_conversion: Some(DiskTemplate::Drbd),
        pool_setting: Some("vg_name"),
        ..Features::NONE
    },
    ganeti_name: "plain",
    reach: Reach::Node,
    kind: DiskKind::BlockDevice,
    pool: |cluster| cluster.settings.vg_name.as_deref().unwrap_or_default(),
    locate,
    pool_of: |location| group_and_name(location).0,
    id: |location| {
        vec![("VG", group_and_name(location).0.into()), ("ID", group_and_name(location).1.into())]
    },
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let params = new.defaults.disk_overrides().plain().filled();
    DiskLocation::Plain {
        group: new.pool.to_owned(),
        name: volume_name(new.uuid, new.index),
        stripes: u32::try_from(params.stripes).unwrap_or(1).max(1),
        spindles: None,
    }
}

/// Returns the volume group and the volume name.
fn group_and_name(location: &DiskLocation) -> (&str, &str) {
    match location {
        DiskLocation::Plain { group, name, .. } | DiskLocation::Thin { group, name } => {
            (group, name)
        }
        _ => ("", ""),
    }
}

/// Maximum combined length of a volume group name and a volume name, with hyphens counted twice.
/// This is the kernel's limit for device-mapper names.
const COMBINED_NAME_CHARS_MAX: usize = 124;

/// The longest volume name that Gantry generates: a UUID (its 4 hyphens count twice) and
/// `.disk15_data_replaced`.
const VOLUME_NAME_CHARS_MAX: usize = 36 + 4 + 21;

/// Name prefixes and substrings that LVM reserves.
const RESERVED_PREFIXES: [&str; 2] = ["snapshot", "pvmove"];
const RESERVED_PARTS: [&str; 17] = [
    "_mimage", "_mlog", "_tdata", "_tmeta", "_cdata", "_cmeta", "_corig", "_cpool", "_cvol",
    "_rimage", "_rmeta", "_vorigin", "_vdata", "_pmspare", "_iorig", "_imeta", "_wcorig",
];

/// Why a volume or volume group name is invalid. Each message is meant to follow the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LvmNameError {
    #[error("is not a valid LVM name: only letters, digits and + _ . - are allowed")]
    InvalidCharacters,
    #[error("is reserved by LVM")]
    Reserved,
    #[error("is too long for LVM")]
    TooLong,
    #[error("is too long: the names of its volumes would exceed LVM's limit")]
    VolumeNamesTooLong,
}

/// Checks that LVM accepts a volume with this name.
///
/// # Errors
/// [`LvmNameError::InvalidCharacters`], [`LvmNameError::Reserved`] or [`LvmNameError::TooLong`].
pub fn check_volume_name(name: &str) -> Result<(), LvmNameError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "+_.-".contains(c);
    if name.is_empty() || !name.chars().all(allowed) || name.starts_with('-') {
        return Err(LvmNameError::InvalidCharacters);
    }
    let is_reserved = [".", ".."].contains(&name)
        || RESERVED_PREFIXES.iter().any(|reserved| name.starts_with(reserved))
        || RESERVED_PARTS.iter().any(|reserved| name.contains(reserved));
    if is_reserved {
        return Err(LvmNameError::Reserved);
    }
    if escaped_length(name) > COMBINED_NAME_CHARS_MAX {
        return Err(LvmNameError::TooLong);
    }
    Ok(())
}

/// Checks that a volume group with this name can store instance disks.
///
/// # Errors
/// The errors of [`check_volume_name`], and [`LvmNameError::VolumeNamesTooLong`] if the name is too
/// long to be combined with the generated volume names.
pub fn check_group_name(name: &str) -> Result<(), LvmNameError> {
    check_volume_name(name)?;
    if escaped_length(name) + VOLUME_NAME_CHARS_MAX > COMBINED_NAME_CHARS_MAX {
        return Err(LvmNameError::VolumeNamesTooLong);
    }
    Ok(())
}

fn escaped_length(name: &str) -> usize {
    name.len() + name.matches('-').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_lvm_would_reject_are_rejected_in_advance() {
        for good in ["xenvg", "a.b-c_d", "a+b", ".ab", "_ab", "my-snapshot"] {
            assert_eq!(check_group_name(good), Ok(()), "{good}");
        }
        let long = "x".repeat(125);
        let bad = ["", "-ab", ".", "..", "a b", "a/b", "@a", "snapshot1", "a_tmeta", &long];
        for bad in bad {
            assert!(check_volume_name(bad).is_err(), "{bad}");
        }
        let fits = "x".repeat(63);
        let hyphens = "x".repeat(62) + "-";
        assert_eq!(check_group_name(&fits), Ok(()));
        assert!(check_group_name(&hyphens).is_err() && check_volume_name(&hyphens).is_ok());
    }
}
