//! The root file system of the demo's Linux guest: busybox, and a script that starts its shell.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The prompt of the guest's shell.
pub(super) const PROMPT: &str = "web1# ";

const MODE_DIRECTORY: usize = 0o040_755;
const MODE_PROGRAM: usize = 0o100_755;

/// Builds the archive. `libraries` are the absolute paths and contents of those that busybox needs.
pub(super) fn build(busybox: &[u8], libraries: &[(PathBuf, Vec<u8>)]) -> Vec<u8> {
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
    let mut files =
        vec![(Path::new("/init"), init.as_bytes()), (Path::new("/bin/busybox"), busybox)];
    files.extend(libraries.iter().map(|(path, content)| (path.as_path(), content.as_slice())));

    // The kernel creates no parents, and the order of a set puts them before their children.
    let directories: BTreeSet<&Path> =
        files.iter().flat_map(|(path, _)| path.ancestors().skip(1)).collect();
    let mut archive = Vec::new();
    for directory in directories {
        append(&mut archive, &format!(".{}", directory.display()), MODE_DIRECTORY, &[]);
    }
    for (path, content) in files {
        append(&mut archive, &format!(".{}", path.display()), MODE_PROGRAM, content);
    }
    append(&mut archive, "TRAILER!!!", 0, &[]);
    archive
}

/// Appends an entry in cpio's format `newc`, which the kernel documents in `buffer-format.rst`.
fn append(archive: &mut Vec<u8>, name: &str, mode: usize, content: &[u8]) {
    // Inode, mode, user, group, links, time, size, four device numbers, size of the name, checksum.
    let fields = [0, mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
    let header = fields.map(|field| format!("{field:08x}")).concat();
    for part in [format!("070701{header}{name}\0").as_bytes(), content] {
        archive.extend(part);
        archive.resize(archive.len().next_multiple_of(4), 0);
    }
}
