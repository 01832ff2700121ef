//! The `zfs` template: sparse ZFS volumes. Not in Ganeti.

use serde::{Deserialize, Serialize};

use super::{Backing, DiskKind, DiskLocation, Features, NewDisk, Reach, Rules, volume_name};
use crate::config::Defaults;
use crate::params::{InheritedValue, inherited_params};

/// The child of a pool that holds all volumes of Gantry, and nothing else.
pub const ZFS_DATASET: &str = "gantry";

const POOL_DEFAULT: &str = "tank";

/// ZFS allows 255 bytes, and the names of volumes and snapshots take up to 150 of them.
const POOL_BYTES_MAX: usize = 100;

inherited_params! {
    /// The parameters of new `zfs` disks.
    ZfsParams, ZfsOverrides {
        /// The pool, or a file system in it, below which the volumes are created.
        pool "pool": ZfsPoolName = ZfsPoolName(POOL_DEFAULT.to_owned());
    }
}

/// The name of a ZFS pool or file system, such as `rpool/data`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ZfsPoolName(String);

impl InheritedValue for ZfsPoolName {
    const EXPECTED: &'static str = "a ZFS pool or file system, such as tank or rpool/data";

    fn parse(text: &str) -> Option<Self> {
        let is_component = |part: &str| {
            part.starts_with(|c: char| c.is_ascii_alphanumeric())
                && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c))
        };
        let is_valid = text.len() <= POOL_BYTES_MAX && text.split('/').all(is_component);
        is_valid.then(|| Self(text.to_owned()))
    }

    fn to_text(&self) -> String {
        self.0.clone()
    }
}

pub(super) fn pool_for_new_disks(defaults: Defaults<'_>) -> String {
    defaults.disk_overrides().zfs().filled().pool.0
}

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::ZfsPool,
        user_snapshots: true,
        needs_direct_io: true,
        full_pool_looks_broken: true,
        explain_full_pool: Some(explain_full_pool),
        ..Features::NONE
    },
    ganeti_name: "plain",
    reach: Reach::Node,
    kind: DiskKind::BlockDevice,
    pool: |cluster| {
        cluster.settings.diskparams.zfs.pool.as_ref().map_or(POOL_DEFAULT, |pool| &pool.0)
    },
    locate,
    pool_of: |location| pool_and_name(location).0,
    id,
};

fn explain_full_pool(pool: &str) -> String {
    format!("within its quota; see `zfs list -o space -r {pool}`")
}

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let name = volume_name(new.uuid, new.index);
    DiskLocation::Zfs { pool: pool_for_new_disks(new.defaults), name }
}

fn pool_and_name(location: &DiskLocation) -> (&str, &str) {
    if let DiskLocation::Zfs { pool, name } = location { (pool, name) } else { ("", "") }
}

/// As for `plain`, the device is `/dev/VG/ID`.
fn id(location: &DiskLocation) -> Vec<(&'static str, String)> {
    let (pool, name) = pool_and_name(location);
    vec![("VG", format!("zvol/{pool}/{ZFS_DATASET}")), ("ID", name.to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_name_cannot_be_an_option_or_a_snapshot() {
        for good in ["tank", "rpool/data", "a-1/b_2/c.d"] {
            assert!(ZfsPoolName::parse(good).is_some(), "{good}");
        }
        for bad in ["", "-r", "tank/", "/tank", "tank/../b", "tank@a", "tank#a", "a b", "a%b"] {
            assert_eq!(ZfsPoolName::parse(bad), None, "{bad}");
        }
    }
}
