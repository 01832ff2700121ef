//! Images in a Ceph cluster (rows D7, D36 to D38, D50).

use super::{DiskKind, DiskLocation, NewDisk, Reach, Rules};

pub(super) const RULES: Rules = Rules {
    in_ganeti: "rbd",
    reach: Reach::Everywhere,
    kind: DiskKind::BlockDevice,
    pool_option: None,
    adopts: false,
    pool: |_| "Ceph",
    locate,
    pool_of: |_| "Ceph",
    id,
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let parameter = |name| new.defaults.disk_parameter("rbd", name);
    DiskLocation::Rbd {
        pool: parameter("pool"),
        namespace: parameter("namespace"),
        name: format!("{}.rbd.disk{}", new.uuid, new.index),
        user: parameter("user-id"),
        userspace: new.is_userspace("rbd"),
    }
}

fn id(location: &DiskLocation) -> Vec<(&'static str, String)> {
    let DiskLocation::Rbd { pool, name, .. } = location else { return Vec::new() };
    vec![("DRIVER", "rbd".to_owned()), ("ID", name.clone()), ("POOL", pool.clone())]
}
