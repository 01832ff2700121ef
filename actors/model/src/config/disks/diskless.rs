//! No disks.

use super::{Reach, Rules, fake};

pub(crate) const RULES: Rules = Rules {
    in_ganeti: "diskless",
    reach: Reach::Everywhere,
    // Nothing asks where its disks are: the opcode refuses disks.
    ..fake::RULES
};
