//! Benchmarks the clone of a full disk on XFS against a copy of its file with `dd`.
//!
//! The file system is on a loop device, so this needs root and about 12 GiB of free space.

use std::path::{Path, PathBuf};

use tokio::time::Instant;

use crate::daemon_fixture::block_on;
use crate::disk_copy::{add_instance, disk_path, run_shell};
use crate::harness::{Budget, Figure, Options};
use crate::voters_fixture::VoterCluster;

const DISK_MIB: u64 = 10 * 1024;
const SOURCE: &str = "source.bench";

/// Mounts a new file system of `$1` MiB on the cluster's directory for disks.
const MOUNT: &str = "truncate -s $1M xfs && /usr/sbin/mkfs.xfs -q -m reflink=1 xfs &&
  mkdir -p disks && mount -o loop,discard xfs disks";

/// Reads all of `$1`, and writes and flushes it in ten parts of `$2` MiB. Each part overwrites the
/// previous one to save space. That spares the copy most allocations, so it is not slowed down.
const COPY: &str = "for part in 0 1 2 3 4 5 6 7 8 9; do
  dd if=$1 of=disks/copy bs=1M skip=$((part * $2)) count=$2 conv=notrunc,fsync status=none || exit
  done";

/// The file system in a cluster's directory, which is unmounted on drop.
struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        // There is no caller to report to, and a lazy unmount does not fail for open files.
        let _unmounted = run_shell("umount --lazy disks", &self.0, &[]);
    }
}

fn time_ms(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let start = Instant::now();
    work()?;
    Ok(start.elapsed().as_secs_f64() * 1e3)
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let has_tools =
        ["/usr/sbin/mkfs.xfs", "/dev/loop-control"].map(|path| Path::new(path).exists());
    if has_tools.contains(&false) || !nix::unistd::geteuid().is_root() {
        return Ok(vec![Figure::skipped("it needs root, loop devices and the package xfsprogs")]);
    }
    block_on(async {
        let cluster = VoterCluster::start(1).await?;
        let size = if options.quick { 100 } else { DISK_MIB };
        // A clone needs free space for its full size. What is never written takes none below.
        run_shell(MOUNT, cluster.dir(), &[&(3 * size + 1024).to_string()])?;
        let _mount = Mount(cluster.dir().to_owned());
        add_instance(&cluster, SOURCE, size, 1)?;
        let source = disk_path(&cluster, SOURCE)?.display().to_string();
        let part = (size / 10).to_string();
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..options.passes(3) {
            let clone = ["instance", "clone", "--ignore-ipolicy", SOURCE, "clone.bench"];
            ours.push(time_ms(|| cluster.run_gantry(0, &clone).map(drop))?);
            cluster.run_gantry(0, &["instance", "remove", "-f", "clone.bench"])?;
            theirs.push(time_ms(|| run_shell(COPY, cluster.dir(), &[&source, &part]))?);
        }
        let figure = Figure::from_passes("a clone of a full disk", "ms", &ours, ("dd", &theirs));
        Ok(vec![figure.with_budget(Budget::RatioMax(0.05))])
    })
}
