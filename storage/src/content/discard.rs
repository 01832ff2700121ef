//! Tells a block device that a part of it is no longer needed.

use std::time::Duration;

use gantry_host::{Command, CommandRunner, Device};
use gantry_model::units::MiB;

/// Lower gives up on a large part of a busy pool.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A failure only costs space, because the caller checks what the part reads as.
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
