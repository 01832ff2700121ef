//! The `fake-mirrored` template for tests: fake disks with a replica on each of two nodes.

use super::{DiskLocation, Reach, Rules, fake};

pub(crate) const RULES: Rules = Rules {
    ganeti_name: "drbd",
    reach: Reach::Pair,
    locate: |_| DiskLocation::FakeMirrored,
    ..fake::RULES
};
