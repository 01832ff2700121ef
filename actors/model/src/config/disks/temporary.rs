//! Temporary snapshots, from which a disk is read while its guest runs.

use super::DiskLocation;
use crate::config::{DiskMode, Volume};
use crate::ids::DiskUuid;

impl Volume {
    /// The volume that holds the disk's data. `None` if the template has no temporary snapshots.
    #[must_use]
    pub fn data_volume(&self) -> Option<Self> {
        let location = match &self.location {
            DiskLocation::Plain { .. }
            | DiskLocation::Thin { .. }
            | DiskLocation::Zfs { .. }
            | DiskLocation::Ext { .. } => self.location.clone(),
            DiskLocation::Drbd { group, name, .. } => {
                DiskLocation::from_logical_volume(group.clone(), name.clone())
            }
            _ => return None,
        };
        Some(Self { location, replica: None, ..self.clone() })
    }

    /// Describes the temporary snapshot with this id, which need not exist.
    #[must_use]
    pub fn snapshot(&self, id: DiskUuid) -> Option<Self> {
        let data = self.data_volume()?;
        let location = match data.location.clone() {
            DiskLocation::Thin { group, .. } => {
                DiskLocation::Thin { group, name: self.snapshot_volume_name(id) }
            }
            DiskLocation::Zfs { pool, .. } => {
                DiskLocation::Zfs { pool, name: format!("{id}.snap") }
            }
            mut location @ DiskLocation::Ext { .. } => {
                // The name is fixed, as in Ganeti, so a disk can have only one snapshot.
                if let DiskLocation::Ext { name, label, .. } = &mut location {
                    name.push_str(".snap");
                    // Some providers find a volume by its label, and would remove the origin.
                    *label = None;
                }
                location
            }
            other => {
                DiskLocation::from_logical_volume(other.pool().to_owned(), format!("{id}.snap"))
            }
        };
        Some(Self { uuid: id, mode: DiskMode::Ro, location, ..data })
    }
}
