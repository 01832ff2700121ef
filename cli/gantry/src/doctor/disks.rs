//! Checks of the state directory, its disk, and the storage for instance disks.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use gantry_framework::machine::Finding;
use gantry_host::DiskSpace;
use gantry_model::config::Cluster;
use gantry_storage::{AllowedPaths, LvmStorage, SharedMarker};
use gantry_wire::ErrorChain;

use super::{Host, display_path, failed, ok, warning};

/// Number of flushes to measure. Fewer flushes would give an unreliable result on a disk with a
/// cache; more would take too long on a slow disk.
const N_FLUSHES: usize = 32;

/// Bytes written before each flush: about one Raft log entry.
const FLUSHED_BYTES: usize = 4096;

/// The flush latency above which users notice: every change of the cluster waits for a few flushes.
const FLUSH_SLOW: Duration = Duration::from_millis(20);

/// Above this latency, Raft treats the node as dead and starts elections.
const FLUSH_TOO_SLOW: Duration = Duration::from_millis(500);

/// Recommended free space: enough for a few days of a small cluster's log and job history.
const SPACE_RECOMMENDED_BYTES: u64 = 1 << 30;

/// Required free space. With less, the log cannot be compacted.
const SPACE_REQUIRED_BYTES: u64 = 100 << 20;

/// Returns `path` if it is a directory, or else its nearest existing ancestor.
fn nearest_existing_dir(path: &Path) -> &Path {
    path.ancestors().find(|ancestor| ancestor.is_dir()).unwrap_or(Path::new("/"))
}

/// Creates a file in `dir` and unlinks it at once.
fn try_write(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(".doctor-{}", std::process::id()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

/// Checks that the state directory is writable, and that other users cannot read or write it.
pub(super) fn check_state_dir(host: &Host) -> Finding {
    const CHECK: &str = "state directory";
    let path = host.state_dir.path();
    let shown = display_path(path);
    if !path.is_dir() {
        let advice = "`gantry cluster init` or `gantry join` creates it";
        return warning(CHECK, format!("{shown} does not exist yet"), advice);
    }
    if let Err(error) = try_write(path) {
        let advice = "run it as the user of the daemon, often root";
        return failed(CHECK, format!("{shown} cannot be written: {error}"), advice);
    }
    let mode = std::fs::metadata(path).map(|metadata| metadata.permissions().mode() & 0o7777);
    match mode {
        Ok(mode) if mode & 0o066 != 0 => failed(
            CHECK,
            format!("{shown} is accessible to other users (mode {mode:o})"),
            format!("`chmod 700 {shown}`: it holds the keys of this node"),
        ),
        Ok(_) => ok(CHECK, shown),
        Err(error) => failed(CHECK, format!("{shown} cannot be examined: {error}"), "see above"),
    }
}

/// Checks that there is enough free space for the log.
pub(super) fn check_free_space(host: &Host) -> Finding {
    const CHECK: &str = "free space";
    let dir = nearest_existing_dir(host.state_dir.path());
    let shown = display_path(dir);
    let free = match DiskSpace::measure(dir) {
        Ok(space) => space.free_bytes,
        Err(error) => return warning(CHECK, ErrorChain(&error).to_string(), "check with `df`"),
    };
    let text = format!("{} MiB on the file system of {shown}", free >> 20);
    let advice =
        "free some space: the daemon stops accepting changes when the disk of its log is full";
    match free {
        0..SPACE_REQUIRED_BYTES => failed(CHECK, text, advice),
        SPACE_REQUIRED_BYTES..SPACE_RECOMMENDED_BYTES => warning(CHECK, text, advice),
        SPACE_RECOMMENDED_BYTES.. => ok(CHECK, text),
    }
}

/// Checks the flush latency of the state directory's disk.
pub(super) fn check_flush_latency(host: &Host) -> Finding {
    const CHECK: &str = "disk flush";
    let dir = nearest_existing_dir(host.state_dir.path());
    match measure_flushes(dir) {
        Ok(times) => evaluate_latency(times),
        Err(error) => {
            let text = format!("could not be measured in {}: {error}", display_path(dir));
            warning(CHECK, text, "run it as the user of the daemon, often root")
        }
    }
}

fn evaluate_latency(mut times: Vec<Duration>) -> Finding {
    const CHECK: &str = "disk flush";
    times.sort();
    let median = times[times.len() / 2];
    let worst = times[times.len() - 1];
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    let text = format!("median {:.1} ms, maximum {:.1} ms", ms(median), ms(worst));
    let advice = "put the state directory on a faster disk, or one with a protected cache: every \
                  change of the cluster waits for it";
    if median >= FLUSH_TOO_SLOW {
        failed(CHECK, text, advice)
    } else if median >= FLUSH_SLOW {
        warning(CHECK, text, advice)
    } else {
        ok(CHECK, text)
    }
}

#[expect(clippy::disallowed_methods, reason = "measures the real disk of this machine")]
fn measure_flushes(dir: &Path) -> io::Result<Vec<Duration>> {
    let mut file = try_write(dir)?;
    file.write_all(&[0; FLUSHED_BYTES])?;
    file.sync_all()?;
    let mut times = Vec::with_capacity(N_FLUSHES);
    for number in 0..N_FLUSHES {
        let began = std::time::Instant::now();
        file.write_all_at(&[number as u8; FLUSHED_BYTES], 0)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    Ok(times)
}

/// Checks that the file storage directory exists and is writable.
pub(super) fn check_file_storage(host: &Host) -> Finding {
    const CHECK: &str = "file storage";
    let Some(node) = &host.node else {
        return ok(CHECK, "skipped: this machine is not a node yet");
    };
    let dir = Path::new(&node.file_storage_dir);
    if !dir.is_dir() {
        let advice = format!("`mkdir -p {}`, if you use file-based disks", display_path(dir));
        return warning(CHECK, format!("{} is missing", display_path(dir)), advice);
    }
    match try_write(dir) {
        Ok(_) => ok(CHECK, display_path(dir)),
        Err(error) => {
            let text = format!("{} cannot be written: {error}", display_path(dir));
            failed(CHECK, text, "make the daemon's user its owner")
        }
    }
}

/// Checks that the shared storage directory is mounted on this node.
pub(super) fn check_shared_storage(cluster: &Cluster) -> Finding {
    const CHECK: &str = "shared storage";
    let directory = &cluster.shared_file_storage_dir;
    match SharedMarker::new(cluster.uuid).check(directory.as_ref()) {
        Ok(()) => ok(CHECK, directory.clone()),
        Err(error) => failed(CHECK, error.to_string(), "mount it as on the other nodes"),
    }
}

/// Checks that this node has the cluster's volume group.
pub(super) async fn check_volume_group(host: &Host, cluster: &Cluster) -> Finding {
    const CHECK: &str = "volume group";
    let Some(group) = &cluster.settings.vg_name else {
        let advice = "name one with each disk: `--disk 0:size=10g,vg=GROUP`";
        return warning(CHECK, "the cluster has none, but LVM disks are enabled", advice);
    };
    match LvmStorage::new(host.runner.clone()).group_space(group).await {
        Ok(space) => ok(CHECK, format!("{group} with {} free", space.free)),
        Err(error) => {
            let advice = format!("`lvmstrap create --vg-name {group}` creates it from free disks");
            failed(CHECK, ErrorChain(&error).to_string(), advice)
        }
    }
}

/// Checks that the node's list of allowed paths covers the file storage directory.
pub(super) fn check_allowed_paths(host: &Host) -> Finding {
    const CHECK: &str = "allowed paths";
    let Some(node) = &host.node else {
        return ok(CHECK, "skipped: this machine is not a node yet");
    };
    let dir = &node.file_storage_dir;
    let list = host.state_dir.storage_paths_file();
    match AllowedPaths::new(&list).check(&Path::new(dir).join("disk")) {
        Ok(()) => ok(CHECK, format!("{dir} is allowed by {}", display_path(&list))),
        Err(error) => {
            let advice = format!(
                "add the line `{dir}` to {}, if you use file-based disks",
                display_path(&list)
            );
            warning(CHECK, ErrorChain(&error).to_string(), advice)
        }
    }
}

/// A test node whose file storage directory is `dir`.
#[cfg(test)]
pub(super) fn node_with_files_in(dir: &str) -> gantry_daemon::NodeFile {
    use gantry_model::ids::{ClusterUuid, NodeUuid};
    use gantry_model::names::{ClusterName, NodeName};
    use uuid::Uuid;
    gantry_daemon::NodeFile {
        version: gantry_daemon::NodeFile::VERSION,
        cluster: ClusterUuid(Uuid::from_u128(1)),
        cluster_name: ClusterName::new("cluster.example").expect("valid"),
        node: NodeUuid(Uuid::from_u128(2)),
        name: NodeName::new("node1.example").expect("valid"),
        address: "127.0.0.1:1811".to_owned(),
        file_storage_dir: dir.to_owned(),
        shared_file_storage_dir: String::new(),
        holds_log: true,
        log_in_use: true,
        journal_in_use: true,
        master: NodeUuid(Uuid::from_u128(2)),
        master_address: "127.0.0.1:1811".to_owned(),
        revocations: gantry_model::config::trust::RevocationList::default(),
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    #[test]
    fn the_median_decides_and_an_outlier_is_ignored() {
        let times = |median_ms: u64| {
            let mut times = vec![Duration::from_millis(median_ms); 31];
            times.push(Duration::from_secs(3));
            times
        };
        for (median_ms, expected) in
            [(1, Verdict::Ok), (25, Verdict::Warning), (600, Verdict::Failed)]
        {
            assert_eq!(evaluate_latency(times(median_ms)).verdict, expected, "{median_ms} ms");
        }
    }

    #[test]
    fn measuring_leaves_nothing_behind() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(measure_flushes(dir.path()).expect("measured").len(), N_FLUSHES);
        assert_eq!(std::fs::read_dir(dir.path()).expect("read").count(), 0);
    }
}
