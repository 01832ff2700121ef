//! How the cluster recognizes the temporary guests of `gantry cluster qualify`.

use crate::config::Instance;

/// The name of everything that a run creates begins with this, the run's id and a hyphen.
pub const NAME_PREFIX: &str = "qualify-";

/// A run's guests have a tag that consists of this and the run's id.
pub const TAG_PREFIX: &str = "gantry:qualify:";

/// Whether schedules and exports skip the instance as a test guest. Nothing is removed on this
/// basis.
#[must_use]
pub fn is_test_guest(instance: &Instance) -> bool {
    let name = instance.name.as_str().strip_prefix(NAME_PREFIX);
    let Some((run, number)) = name.and_then(|name| name.split_once('-')) else { return false };
    number.parse::<u32>().is_ok()
        && instance.tags.iter().any(|tag| tag.strip_prefix(TAG_PREFIX) == Some(run))
}
