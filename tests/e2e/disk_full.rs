//! Tests of full file systems under disk images, the Raft log and a backup repository.

use std::io::Write as _;
use std::path::Path;

use crate::fixture::{Cluster, LaunchOptions, Program, eventually, is_root, path_str};

/// Launch options that ignore `SIGXFSZ`, so that exceeding the file size limit is an I/O error, as
/// on a full disk, and does not kill the daemon. `extra_args` extends the wrapper command.
pub(crate) fn launch_ignoring_sigxfsz(extra_args: &[&str]) -> LaunchOptions {
    let mut wrapper = vec!["/bin/sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"];
    wrapper.extend(extra_args);
    LaunchOptions {
        wrapper: wrapper.into_iter().map(str::to_owned).collect(),
        ..LaunchOptions::default()
    }
}

fn limit_file_size(cluster: &Cluster, pid: u32, bytes: &str) {
    let args = [
        "/usr/bin/prlimit".to_owned(),
        "--pid".to_owned(),
        pid.to_string(),
        format!("--fsize={bytes}:unlimited"),
    ];
    let args: Vec<_> = args.iter().map(Into::into).collect();
    Program::start(&cluster.dir, &args, &[], None).wait().success();
}

#[test]
#[ignore = "needs QEMU"]
fn a_disk_that_cannot_be_written_is_rolled_back() {
    let mut cluster = Cluster::create();
    // The limit is high enough for the log, but too low for the image.
    cluster.start_with(1, &launch_ignoring_sigxfsz(&["/usr/bin/prlimit", "--fsize=33554432"]));
    let refused = cluster.add_instance_with_size("web1.t", "64M", &[]);
    let text = refused.failure(1);
    assert!(text.contains("File too large") && text.contains("disk 0"), "{refused}");
    cluster.assert_nothing_left();
    // A disk that fits is still created.
    cluster.add_instance("web2.t", &["--no-start"]).success();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_full_file_system_refuses_an_instance_and_nothing_is_left() {
    let mut cluster = Cluster::create();
    let disks = cluster.disk_dir();
    std::fs::create_dir_all(&disks).expect("a mount point");
    let mount = format!("mount -t tmpfs -o size=12m tmpfs {}", disks.display());
    let launch = launch_with_mounts(&cluster, &mount);
    cluster.start_with(1, &launch);
    let add = |name: &str| cluster.add_instance_with_size(name, "8M", &["--no-start"]);
    add("web1.t").success();
    let refused = add("web2.t");
    let text = refused.failure(1);
    assert!(text.contains("not enough space") && text.contains("needed 8 MiB"), "{refused}");
    assert_eq!(cluster.list_instances().len(), 1);
    let inside = format!("/proc/{}/root{}", cluster.daemon_pid(1), disks.display());
    let n_entries = std::fs::read_dir(&inside).expect("the daemon's view").count();
    assert_eq!(n_entries, 1, "only the first instance has a directory");
    cluster.gantry(&["instance", "remove", "-f", "web1.t"]).success();
    add("web2.t").success();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn disks_are_rolled_back_if_the_file_system_fills_up_during_creation() {
    let mut cluster = Cluster::create();
    let disks = cluster.disk_dir();
    std::fs::create_dir_all(&disks).expect("a mount point");
    // The free space check passes, but there are inodes only for the root, a directory and a disk.
    let mount = format!("mount -t tmpfs -o size=64m,nr_inodes=3 tmpfs {}", disks.display());
    let launch = launch_with_mounts(&cluster, &mount);
    cluster.start_with(1, &launch);
    let add = |name: &str, disks: &[&str]| {
        let mut args = vec!["instance", "add", "-n", "node1.t", "--no-nics", "-t", "file"];
        args.extend(["--no-start", "--no-install", "-o", "noop"]);
        args.extend(disks.iter().flat_map(|disk| ["--disk", disk]));
        args.push(name);
        cluster.gantry(&args)
    };
    let refused = add("web1.t", &["0:size=4M", "1:size=4M"]);
    let text = refused.failure(1);
    assert!(text.contains("No space left on device") && text.contains("disk 1"), "{refused}");
    let inside = format!("/proc/{}/root{}", cluster.daemon_pid(1), disks.display());
    let n_entries = std::fs::read_dir(inside).expect("the daemon's view").count();
    assert_eq!(n_entries, 0, "half of an instance was left");
    assert_eq!(cluster.list_instances(), []);
    cluster.wait_until_unlocked();
    // The rollback has freed the inodes, so one disk fits.
    add("web2.t", &["0:size=4M"]).success();
}

/// Launch options that run the daemon in its own mount namespace, which `script` sets up.
pub(crate) fn launch_with_mounts(cluster: &Cluster, script: &str) -> LaunchOptions {
    let script = format!("{script} && exec \"$@\"");
    // Without root, become root in a new user namespace if the system allows that.
    let namespaces =
        if is_root() { vec!["--mount"] } else { vec!["--user", "--map-root-user", "--mount"] };
    let mut wrapper = vec!["/usr/bin/unshare"];
    wrapper.extend(namespaces);
    wrapper.extend(["/bin/sh", "-c", &script, "sh"]);
    let wrapper: Vec<String> = wrapper.into_iter().map(str::to_owned).collect();
    let mut args: Vec<_> = wrapper.iter().map(Into::into).collect();
    args.push("/bin/true".into());
    let probe = Program::start(&cluster.dir, &args, &[], None).wait();
    assert!(probe.is_success(), "nothing can be mounted here: {probe}");
    LaunchOptions { wrapper, ..LaunchOptions::default() }
}

fn copy_dir(cluster: &Cluster, from: &Path, to: &Path) {
    let args = ["/bin/cp", "-a", &format!("{}/.", from.display()), path_str(to)];
    let args: Vec<_> = args.iter().map(Into::into).collect();
    Program::start(&cluster.dir, &args, &[], None).wait().success();
}

/// Writes to `file` until the file system is completely full.
fn fill(file: &Path) {
    let mut file = std::fs::File::create(file).expect("a file");
    for size in [64 * 1024, 1] {
        while file.write_all(&vec![0x5a; size]).is_ok() {}
    }
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_log_on_a_full_file_system_continues_with_its_reserve_and_loses_no_job() {
    let mut cluster = Cluster::create();
    let log = cluster.node(1).state_dir.join("log");
    let log_copy = cluster.dir.join("log-before");
    let log_text = log.display();
    std::fs::create_dir_all(&log_copy).expect("a directory for the copy");
    copy_dir(&cluster, &log, &log_copy);
    let script = format!(
        "mount -t tmpfs -o size=12m tmpfs {log_text} && cp -a {}/. {log_text}/",
        log_copy.display()
    );
    let launch = launch_with_mounts(&cluster, &script);
    cluster.start_with(1, &launch);
    cluster.gantry(&["debug", "delay", "0.01"]).success();

    let inside = format!("/proc/{}/root{log_text}", cluster.daemon_pid(1));
    let inside = Path::new(&inside);
    eventually("the reserve file exists", || inside.join("reserve").exists().then_some(()));
    let filler = inside.join("filler");
    fill(&filler);
    // A long reason makes the log need new blocks soon.
    let reason = "x".repeat(16 * 1024);
    let args = ["debug", "delay", "--submit", "--print-jobid", "--reason", &reason, "0.01"];
    let mut n_acknowledged = 1;
    let mut n_refused = 0;
    let first_failure = loop {
        let submitted = cluster.gantry(&args);
        if submitted.code() != Some(0) {
            break submitted;
        }
        n_acknowledged += 1;
        assert!(n_acknowledged < 500, "the log never needed space");
    };
    let text = first_failure.failure(1);
    assert!(text.contains("No space left on device"), "the reason is missing: {first_failure}");
    assert_eq!(first_failure.stdout, "", "a job that is not on disk got an ID");
    eventually("the same daemon accepts jobs again", || {
        n_refused += 1;
        (cluster.gantry(&args).code() == Some(0)).then_some(())
    });
    n_acknowledged += 1;
    assert!(filler.exists() && !inside.join("reserve").exists());

    // Free the space and check that a restarted daemon has all jobs.
    std::fs::remove_file(&filler).expect("the filler");
    let wait_for_success = |cluster: &Cluster| {
        eventually("every job that was acknowledged succeeds", || {
            let jobs = cluster.list_jobs();
            let n_successful = jobs.iter().filter(|(_, status)| status == "success").count();
            (jobs.len() == n_successful
                && (n_acknowledged..=n_acknowledged + n_refused).contains(&n_successful))
            .then_some(())
        });
    };
    // Copy the log only when it has stopped growing. Otherwise the copy is refused as outdated.
    wait_for_success(&cluster);
    copy_dir(&cluster, inside, &log);
    cluster.kill(1);
    cluster.start(1);
    wait_for_success(&cluster);
    cluster.wait_until_unlocked();
}

#[test]
fn a_log_that_temporarily_cannot_grow_refuses_jobs_and_then_accepts_them_again() {
    let mut cluster = Cluster::create();
    cluster.start_with(1, &launch_ignoring_sigxfsz(&[]));
    for _ in 0..3 {
        cluster.gantry(&["debug", "delay", "0.01"]).success();
    }
    let before = cluster.list_jobs();
    limit_file_size(&cluster, cluster.daemon_pid(1), "1");
    let refused = cluster.gantry(&["debug", "delay", "--submit", "--print-jobid", "0.01"]);
    let text = refused.failure(1);
    assert!(text.contains("File too large"), "the reason is missing: {refused}");
    assert_eq!(refused.stdout, "", "a job that is not on disk got an ID");

    limit_file_size(&cluster, cluster.daemon_pid(1), "unlimited");
    eventually("the same daemon accepts jobs again", || {
        (cluster.gantry(&["debug", "delay", "0.01"]).code() == Some(0)).then_some(())
    });
    assert_eq!(cluster.list_jobs()[..before.len()], before[..]);
    cluster.wait_until_unlocked();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_full_repository_can_be_pruned() {
    let mut cluster = Cluster::create();
    let mount_point = cluster.dir.join("main");
    std::fs::create_dir(&mount_point).expect("a mount point");
    let launch = launch_with_mounts(
        &cluster,
        &format!("mount -t tmpfs -o size=8m tmpfs {}", path_str(&mount_point)),
    );
    cluster.start_with(1, &launch);
    cluster.run_line(&format!(
        "repository add --keep-last 1 --key-file {0}.key main {0}/r",
        path_str(&mount_point)
    ));
    cluster.add_instance("web1.t", &["--no-start", "-H", "fake"]).success();
    for text in ["first", "second"] {
        crate::repository::back_up(&cluster, text);
    }
    let filler = format!("/proc/{}/root{}/filler", cluster.daemon_pid(1), path_str(&mount_point));
    std::fs::write(filler, vec![1; 8 << 20]).expect_err("it is full");

    cluster.run_line("backup prune -f");
    assert_eq!(cluster.run_line("backup catalog --no-headers -o id web1.t").lines().count(), 1);
}
