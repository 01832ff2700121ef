//! The `diskless` template.

use super::{Reach, Rules, fake};

pub(crate) const RULES: Rules = Rules {
    ganeti_name: "diskless",
    reach: Reach::Everywhere,
    // The location rules are never used, because the opcodes reject disks for this template.
    ..fake::RULES
};
