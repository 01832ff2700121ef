//! The `thin` template: LVM thin volumes, which allocate space on write. Not in Ganeti.

use super::{Backing, DiskLocation, Features, Rules, plain, volume_name};

/// The name of the thin pool for disks in a volume group.
pub const THIN_POOL: &str = "thin";

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::VolumeGroup,
        user_snapshots: true,
        tracks_changes: true,
        pool_setting: Some("vg_name"),
        explain_full_pool: Some(explain_full_pool),
        needs_direct_io: true,
        full_pool_looks_broken: true,
        ..Features::NONE
    },
    locate: |new| DiskLocation::Thin {
        group: new.pool.to_owned(),
        name: volume_name(new.uuid, new.index),
    },
    ..plain::RULES
};

fn explain_full_pool(group: &str) -> String {
    format!(
        "until its thin pool is 90 % full; `lvextend -L +SIZE {group}/{THIN_POOL}` extends the \
         pool, and `--poolmetadatasize +SIZE` its metadata"
    )
}
