//! Discards (trims) a range of a block device.

use std::time::Duration;

use gantry_host::{Command, CommandRunner, Device};
use gantry_model::units::MiB;

/// The timeout for a discard. A large range in a busy pool can take minutes.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Discards a range. A failure is only logged: it just wastes space, because the caller zeroes the
/// range afterwards.
pub(crate) async fn discard(runner: &dyn CommandRunner, device: &Device, offset: MiB, size: MiB) {
    let Device::Path(path) = device else { return };
    let command = Command::new("/sbin/blkdiscard")
        .args([
            "--force",
            &format!("--offset={}", offset.bytes()),
            &format!("--length={}", size.bytes()),
        ])
        .arg(path);
    if let Err(error) = runner.run(command.timeout(TIMEOUT)).await {
        tracing::warn!(%error, "a wiped disk keeps its space");
    }
}
