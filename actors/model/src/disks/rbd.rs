//! Images in a Ceph cluster (rows D7, D36 to D38, D50).

use super::{DiskAccess, DiskKind, DiskLocation, NewDisk, Reach, Rules};
use crate::params::inherited_params;

inherited_params! {
    /// The parameters of new `rbd` disks.
    RbdParams, RbdOverrides {
        access "access": DiskAccess = DiskAccess::Kernelspace;
        /// The namespace in the pool; empty for the default one.
        namespace "namespace": String = String::new();
        pool "pool": String = "rbd".to_owned();
        /// The id of the Ceph client; empty for Ceph's default.
        user_id "user-id": String = String::new();
    }
}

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
    let params = new.defaults.disk_overrides().rbd.filled();
    DiskLocation::Rbd {
        pool: params.pool,
        namespace: params.namespace,
        name: format!("{}.rbd.disk{}", new.uuid, new.index),
        user: params.user_id,
        userspace: new.is_userspace(params.access),
    }
}

fn id(location: &DiskLocation) -> Vec<(&'static str, String)> {
    let DiskLocation::Rbd { pool, name, .. } = location else { return Vec::new() };
    vec![("DRIVER", "rbd".to_owned()), ("ID", name.clone()), ("POOL", pool.clone())]
}
