//! The `rbd` template: images in a Ceph cluster.

use serde::{Deserialize, Serialize};

use super::{DiskAccess, DiskKind, DiskLocation, Features, Fencing, Lookup, NewDisk, Reach, Rules};
use crate::config::Defaults;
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

/// A pool of a Ceph cluster, and the client that uses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RbdPool {
    pub name: String,
    /// Empty for the default namespace.
    pub namespace: String,
    /// The client's id; empty for Ceph's default.
    pub user: String,
}

impl RbdPool {
    pub(super) fn for_new_disks(defaults: Defaults<'_>) -> Self {
        let params = defaults.disk_overrides().rbd().filled();
        Self { name: params.pool, namespace: params.namespace, user: params.user_id }
    }

    pub(super) fn containing(location: &DiskLocation) -> Option<Self> {
        let DiskLocation::Rbd { pool, namespace, user, .. } = location else { return None };
        Some(Self { name: pool.clone(), namespace: namespace.clone(), user: user.clone() })
    }
}

pub(crate) const RULES: Rules = Rules {
    features: Features {
        user_snapshots: true,
        clones_need_snapshot: true,
        tracks_changes: true,
        userspace_access: true,
        lookup: Lookup::Remote,
        fencing: Fencing::Blocklist,
        explain_full_pool: Some(explain_full_pool),
        ..Features::NONE
    },
    ganeti_name: "rbd",
    reach: Reach::Everywhere,
    kind: DiskKind::BlockDevice,
    pool: |_| "Ceph",
    locate,
    pool_of: |_| "Ceph",
    id,
};

fn explain_full_pool(pool: &str) -> String {
    format!("within its quota; see `ceph df` and `ceph osd pool get-quota {pool}`")
}

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let params = new.defaults.disk_overrides().rbd().filled();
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

impl DiskLocation {
    /// The URI by which QEMU's tools reach an RBD image with `access=userspace`.
    #[must_use]
    pub fn userspace_uri(&self) -> Option<String> {
        let Self::Rbd { pool, namespace, name, user, userspace: true } = self else { return None };
        let namespace = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        let user = if user.is_empty() { String::new() } else { format!(":id={user}") };
        Some(format!("rbd:{pool}/{namespace}{name}{user}"))
    }
}
