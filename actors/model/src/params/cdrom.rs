//! The CD drives of a KVM guest, and what is in them.

use super::HvParams;
use super::kvm::KvmParams;
use crate::config::images::image_name_of;

/// The parameters of the first and of the second CD drive.
pub const CDROM_PARAMS: [&str; 2] = ["cdrom_image_path", "cdrom2_image_path"];

/// The value of a drive that has no CD. Without any value, the guest does not have the drive.
pub const EMPTY_DRIVE: &str = "empty";

/// The meaning of the value of one of the [`CDROM_PARAMS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CdMedium<'a> {
    /// The guest does not have this drive.
    NoDrive,
    /// The drive has no CD.
    Empty,
    /// An ISO of the image store: its name in the configuration, and `NAME@UUID` in a guest's spec,
    /// because nodes know images only by their UUID.
    Stored(&'a str),
    /// A path on the node, or a URL.
    Location(&'a str),
}

impl<'a> CdMedium<'a> {
    /// Interprets the value of a parameter, without validating it.
    #[must_use]
    pub fn parse(value: &'a str) -> Self {
        match value {
            "" => Self::NoDrive,
            EMPTY_DRIVE => Self::Empty,
            _ => image_name_of(value).map_or(Self::Location(value), Self::Stored),
        }
    }
}

impl HvParams {
    /// Returns the parameters with empty drives instead of stored ISOs.
    #[must_use]
    pub fn without_stored_isos(mut self) -> Self {
        if let Self::Kvm(params) = &mut self {
            if image_name_of(&params.cdrom_image_path).is_some() {
                params.cdrom_boot_once = false;
            }
            for medium in params.cdroms_mut() {
                if image_name_of(medium).is_some() {
                    EMPTY_DRIVE.clone_into(medium);
                }
            }
        }
        self
    }
}

impl KvmParams {
    /// The values of the [`CDROM_PARAMS`].
    #[must_use]
    pub fn cdroms(&self) -> [&str; 2] {
        [&self.cdrom_image_path, &self.cdrom2_image_path]
    }

    /// The values of the [`CDROM_PARAMS`], to change them.
    pub fn cdroms_mut(&mut self) -> [&mut String; 2] {
        [&mut self.cdrom_image_path, &mut self.cdrom2_image_path]
    }

    /// The names of the stored ISOs that are in the drives.
    pub fn stored_isos(&self) -> impl Iterator<Item = &str> {
        self.cdroms().into_iter().filter_map(image_name_of)
    }

    /// Resets the parameters that ask for something to be done at a start, and do not describe the
    /// running machine.
    pub fn clear_start_requests(&mut self) {
        self.cdrom_boot_once = false;
        self.enroll_certificates = false;
    }
}
