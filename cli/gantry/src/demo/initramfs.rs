//! The root file system of the demo's Linux guest: busybox, and a script that starts its shell.

use std::path::Path;

use gantry_host::initramfs::{Initramfs, InitramfsError};

/// The prompt of the guest's shell.
pub(super) const PROMPT: &str = "web1# ";

/// Builds the archive.
pub(super) async fn build(busybox: &Path) -> Result<Vec<u8>, InitramfsError> {
    // The shell gets a session of its own, so that Ctrl-C works on the console.
    let init = format!(
        "#!/bin/busybox sh\n\
         /bin/busybox mkdir -p /dev /proc\n\
         /bin/busybox mount -t proc proc /proc\n\
         /bin/busybox --install -s /bin\n\
         export PATH=/bin PS1='{PROMPT}'\n\
         mount -t devtmpfs dev /dev\n\
         hostname web1\n\
         dmesg -n 1\n\
         while true; do setsid sh -c 'exec sh </dev/ttyS0 >/dev/ttyS0 2>&1'; done\n"
    );
    let mut files = Initramfs::default();
    files.add("/init", init);
    files.add_program("/bin/busybox", busybox).await?;
    Ok(files.to_cpio())
}
