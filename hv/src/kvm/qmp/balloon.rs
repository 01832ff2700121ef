//! QMP commands for the memory statistics that a guest's balloon driver reports.

use serde::{Deserialize, Serialize};

use super::command::commands;
use super::machine::QomGet;

commands! {
    "qom-get": QomGetGuestStats<'_> => GuestStats;
    "qom-set": QomSetNumber<'_>;
}

/// Reads the balloon's property `guest-stats`.
#[derive(Serialize)]
pub(crate) struct QomGetGuestStats<'a>(pub(crate) QomGet<'a>);

#[derive(Serialize)]
pub(crate) struct QomSetNumber<'a> {
    pub(crate) path: &'a str,
    pub(crate) property: &'a str,
    pub(crate) value: u64,
}

#[derive(Deserialize)]
pub(crate) struct GuestStats {
    stats: MemoryStats,
}

/// In bytes. A value that the guest has not reported is `u64::MAX`.
#[derive(Deserialize)]
struct MemoryStats {
    #[serde(rename = "stat-total-memory")]
    total: u64,
    #[serde(rename = "stat-available-memory")]
    available: u64,
}

impl GuestStats {
    /// The memory that the guest could not free without swapping, as `free` shows it.
    pub(crate) fn used_bytes(&self) -> Option<u64> {
        let MemoryStats { total, available } = self.stats;
        total.checked_sub(available).filter(|_| total != u64::MAX)
    }
}
