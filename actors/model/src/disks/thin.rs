//! Thin volumes of LVM, which take space only for what is written. Ganeti has none.

use super::{DiskLocation, Rules, plain};

/// The name of the thin pool in each volume group that has one for disks.
pub const THIN_POOL: &str = "thin";

pub(super) const RULES: Rules = Rules {
    adopts: false,
    locate: |new| DiskLocation::Thin {
        group: new.pool.to_owned(),
        name: format!("{}.disk{}", new.uuid, new.index),
    },
    ..plain::RULES
};
