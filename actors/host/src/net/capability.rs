//! Whether this process may make network interfaces.

use std::fs::OpenOptions;
use std::io;

/// The device behind taps.
const TUN: &str = "/dev/net/tun";

/// Lists the capabilities of this process.
const STATUS: &str = "/proc/self/status";

/// CAP_NET_ADMIN (capability.h).
const CAP_NET_ADMIN: u32 = 12;

/// Why this process cannot make taps.
#[derive(Debug, thiserror::Error)]
pub enum TapError {
    /// Its capabilities cannot be read.
    #[error("{STATUS}")]
    Status(#[source] io::Error),
    /// It lacks the capability.
    #[error("the daemon may not change the node's network (no CAP_NET_ADMIN)")]
    NoCapability,
    /// It cannot open the device behind taps.
    #[error("{TUN}")]
    Tun(#[source] io::Error),
}

/// Whether taps can be made here and connected.
///
/// # Errors
/// When the process lacks `CAP_NET_ADMIN`, or cannot open `/dev/net/tun`.
pub fn may_make_taps() -> Result<(), TapError> {
    let status = std::fs::read_to_string(STATUS).map_err(TapError::Status)?;
    if !has_capability(&status, CAP_NET_ADMIN) {
        return Err(TapError::NoCapability);
    }
    OpenOptions::new().read(true).write(true).open(TUN).map_err(TapError::Tun)?;
    Ok(())
}

/// What `/proc/<pid>/status` says of a capability that is in effect.
fn has_capability(status: &str, capability: u32) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = effective.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    bits.is_some_and(|bits| bits >> capability & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capability_is_one_bit() {
        let status = "Name:\tx\nCapEff:\t0000000000001000\n";
        assert!(has_capability(status, 12) && !has_capability(status, 11));
        assert!(!has_capability("Name:\tx\n", 12));
        assert!(!has_capability("CapEff:\tx\n", 12));
    }
}
