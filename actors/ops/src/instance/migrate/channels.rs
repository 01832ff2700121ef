//! Decides over how many connections a guest's memory is sent.

use gantry_engine::state::ClusterState;
use gantry_model::config::{Node, StreamCount};
use gantry_model::rpc::calls::MigrationLimits;
use gantry_model::rpc::facts::MovableGuest;
use gantry_model::units::MiB;

/// A smaller guest is sent before further connections have paid for their handshakes.
const MEMORY_MIN: MiB = MiB(512);

/// Returns [`MigrationLimits::channels`]. `target_version` is that of the target's hypervisor.
pub(super) fn count(
    state: &ClusterState,
    source: &Node,
    guest: &MovableGuest,
    limits: MigrationLimits,
    target_version: &str,
) -> u8 {
    let streams = state.node_parameters(source).transfer_streams;
    // QEMU combines neither with multifd. Its releases have also disagreed on that protocol.
    let is_possible = guest.supports_channels
        && !(limits.post_copy || limits.sends_differences)
        && release(&guest.version).is_some_and(|own| release(target_version) == Some(own));
    let is_useful = streams > StreamCount::ONE && guest.spec.memory >= MEMORY_MIN;
    if is_possible && is_useful { streams.get() } else { 0 }
}

/// The major and minor number of a version, which may contain other words.
fn release(version: &str) -> Option<[&str; 2]> {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).filter(|part| !part.is_empty());
    Some([numbers.next()?, numbers.next()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bug_fixes_belong_to_the_same_release() {
        assert_eq!(release("QEMU emulator version 7.2.22 (Debian)"), release("7.2.9"));
        assert_ne!(release("9.0.2"), release("9.1.2"));
        assert_eq!(release("not installed"), None);
    }
}
