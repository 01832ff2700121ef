//! The ways in which an instance can violate the instance policy, and their two wordings.

use std::fmt;
use std::ops::RangeInclusive;

use super::DiskTemplate;
use crate::units::MiB;

/// One reason why a policy does not allow an instance. It is displayed as Ganeti's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyViolation {
    Template {
        template: DiskTemplate,
        allowed: Vec<DiskTemplate>,
        has_disks: bool,
    },
    Range {
        /// Ganeti's name for the limit, such as `memory-size`.
        name: &'static str,
        /// The index of the disk, for `disk-size`.
        disk: Option<usize>,
        /// In MiB for sizes.
        value: u64,
        allowed: RangeInclusive<u64>,
    },
}

impl PolicyViolation {
    /// Says the same with units, and without Ganeti's names.
    #[must_use]
    pub fn in_plain_words(&self) -> String {
        match self {
            Self::Template { template, allowed, .. } => {
                format!("the storage is {template}, but must be one of {}", join(allowed))
            }
            Self::Range { name, disk, value, allowed } => {
                let subject = match (*name, disk) {
                    (_, Some(index)) => format!("the size of disk {index}"),
                    ("memory-size", _) => "the memory".to_owned(),
                    ("cpu-count", _) => "the number of CPUs".to_owned(),
                    ("nic-count", _) => "the number of interfaces".to_owned(),
                    ("disk-count", _) => "the number of disks".to_owned(),
                    (other, _) => other.to_owned(),
                };
                let [value, min, max] = [value, allowed.start(), allowed.end()].map(|number| {
                    if name.ends_with("-size") {
                        MiB(*number).in_words()
                    } else {
                        number.to_string()
                    }
                });
                format!("{subject} is {value}, but must be from {min} to {max}")
            }
        }
    }
}

impl fmt::Display for PolicyViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Template { template, allowed, has_disks } => {
                // Ganeti omits the colon for instances without disks.
                let colon = if *has_disks { ":" } else { "" };
                let allowed = join(allowed);
                write!(
                    f,
                    "Disk template {template} is not allowed (allowed templates{colon} {allowed})"
                )
            }
            Self::Range { name, disk, value, allowed } => {
                let disk = disk.map(|index| format!("/{index}")).unwrap_or_default();
                let (min, max) = (allowed.start(), allowed.end());
                write!(f, "{name}{disk} value {value} is not in range [{min}, {max}]")
            }
        }
    }
}

fn join(templates: &[DiskTemplate]) -> String {
    templates.iter().map(|template| template.as_str()).collect::<Vec<_>>().join(", ")
}
