//! Checks whether this process may create tap interfaces.

use std::fs::OpenOptions;
use std::io;

/// The device through which taps are created.
const TUN_DEVICE: &str = "/dev/net/tun";

/// The file that lists the capabilities of this process.
const STATUS_FILE: &str = "/proc/self/status";

/// CAP_NET_ADMIN (capability.h).
const CAP_NET_ADMIN: u32 = 12;

/// Why this process cannot create taps.
#[derive(Debug, thiserror::Error)]
pub enum TapError {
    /// The capabilities of the process cannot be read.
    #[error("{STATUS_FILE}")]
    Status(#[source] io::Error),
    /// The process lacks `CAP_NET_ADMIN`.
    #[error("the daemon may not change the node's network (no CAP_NET_ADMIN)")]
    NoCapability,
    /// The process cannot open `/dev/net/tun`.
    #[error("{TUN_DEVICE}")]
    Tun(#[source] io::Error),
}

/// Checks that this process can create and connect taps.
///
/// # Errors
/// A [`TapError`] that names the missing prerequisite.
pub fn check_tap_support() -> Result<(), TapError> {
    let status = std::fs::read_to_string(STATUS_FILE).map_err(TapError::Status)?;
    if !has_capability(&status, CAP_NET_ADMIN) {
        return Err(TapError::NoCapability);
    }
    OpenOptions::new().read(true).write(true).open(TUN_DEVICE).map_err(TapError::Tun)?;
    Ok(())
}

/// Whether `status`, the content of `/proc/<pid>/status`, lists a capability as effective.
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
