//! Backup repositories and their schedules.

use gantry_api as api;
use gantry_model::names::RepositoryName;
use gantry_model::opcodes::RepositorySet;

/// The opcode that changes the settings of a repository.
#[must_use]
pub fn update(name: RepositoryName, patch: api::RepositoryPatch) -> RepositorySet {
    let keep = patch.keep.unwrap_or_default();
    RepositorySet {
        name,
        place: None,
        secrets: Default::default(),
        region: None,
        keep_last: keep.last,
        keep_daily: keep.daily,
        keep_weekly: keep.weekly,
        keep_monthly: keep.monthly,
        schedule: patch.schedule,
        time_zone: patch.time_zone,
        tag: patch.tag,
        drill_schedule: patch.drill_schedule,
        drill_tag: None,
        drill_pattern: patch.drill_pattern,
        drill_timeout: None,
        drill_disk_template: None,
        copy_of: patch.copy_of,
        lock_days: patch.lock_days,
        as_of: None,
    }
}
