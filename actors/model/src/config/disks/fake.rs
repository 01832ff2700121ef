//! The `fake` template for tests: disks that are only records and hold no data.

use super::{DiskKind, DiskLocation, Features, Reach, Rules};

pub(crate) const RULES: Rules = Rules {
    features: Features::NONE,
    ganeti_name: "file",
    reach: Reach::Node,
    kind: DiskKind::Fake,
    pool: |_| "",
    locate: |_| DiskLocation::Fake,
    pool_of: |_| "",
    id: |_| Vec::new(),
};
