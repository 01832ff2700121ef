//! Tests of full file systems under disk images, the Raft log and a backup repository.

use std::io::Write as _;
use std::path::Path;

use crate::rig::{Cluster, Launch, Program, eventually, is_root, path};

/// Launch options that ignore `SIGXFSZ`, so that exceeding the file size limit is an I/O error, as
/// on a full disk, and does not kill the daemon. `extra_args` extends the wrapper command.
pub(crate) fn limited(more: &[&str]) -> Launch {
    let mut through = vec!["/bin/sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"];
    through.extend(more);
    Launch { through: through.into_iter().map(str::to_owned).collect(), ..Launch::default() }
}

fn limit_files(cluster: &Cluster, pid: u32, bytes: &str) {
    let words = [
        "/usr/bin/prlimit".to_owned(),
        "--pid".to_owned(),
        pid.to_string(),
        format!("--fsize={bytes}:unlimited"),
    ];
    let words: Vec<_> = words.iter().map(Into::into).collect();
    Program::start(&cluster.place, &words, &[], None).finish().success();
}

#[test]
#[ignore = "needs QEMU"]
fn a_disk_that_cannot_be_written_is_taken_back() {
    let mut cluster = Cluster::made();
    // Enough for the log, too little for the image.
    cluster.start_as(1, &limited(&["/usr/bin/prlimit", "--fsize=33554432"]));
    let refused = cluster.add_sized("web1.t", "64M", &[]);
    let text = refused.failure(1);
    assert!(text.contains("File too large") && text.contains("disk 0"), "{refused}");
    cluster.assert_nothing_left();
    // A disk that fits is still created.
    cluster.add("web2.t", &["--no-start"]).success();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_file_system_without_space_refuses_and_keeps_nothing() {
    let mut cluster = Cluster::made();
    let disks = cluster.disks();
    std::fs::create_dir_all(&disks).expect("a place to mount on");
    let mount = format!("mount -t tmpfs -o size=12m tmpfs {}", disks.display());
    let launch = mounted(&cluster, &mount);
    cluster.start_as(1, &launch);
    let fill = |name: &str| cluster.add_sized(name, "8M", &["--no-start"]);
    fill("web1.t").success();
    let refused = fill("web2.t");
    let text = refused.failure(1);
    assert!(text.contains("not enough space") && text.contains("needed 8 MiB"), "{refused}");
    assert_eq!(cluster.instances().len(), 1);
    let inside = format!("/proc/{}/root{}", cluster.daemon_pid(1), disks.display());
    let n_there = std::fs::read_dir(&inside).expect("the daemon's view").count();
    assert_eq!(n_there, 1, "only the first instance has a directory");
    cluster.gantry(&["instance", "remove", "-f", "web1.t"]).success();
    fill("web2.t").success();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_file_system_that_is_full_in_the_middle_gets_back_what_was_made() {
    let mut cluster = Cluster::made();
    let disks = cluster.disks();
    std::fs::create_dir_all(&disks).expect("a place to mount on");
    // The free space check passes, but there are inodes only for the root, a directory and a disk.
    let mount = format!("mount -t tmpfs -o size=64m,nr_inodes=3 tmpfs {}", disks.display());
    let launch = mounted(&cluster, &mount);
    cluster.start_as(1, &launch);
    let add = |name: &str, disks: &[&str]| {
        let mut words = vec!["instance", "add", "-n", "node1.t", "--no-nics", "-t", "file"];
        words.extend(["--no-start", "--no-install", "-o", "noop"]);
        words.extend(disks.iter().flat_map(|disk| ["--disk", disk]));
        words.push(name);
        cluster.gantry(&words)
    };
    let refused = add("web1.t", &["0:size=4M", "1:size=4M"]);
    let text = refused.failure(1);
    assert!(text.contains("No space left on device") && text.contains("disk 1"), "{refused}");
    let inside = format!("/proc/{}/root{}", cluster.daemon_pid(1), disks.display());
    let n_there = std::fs::read_dir(inside).expect("the daemon's view").count();
    assert_eq!(n_there, 0, "half of an instance was left");
    assert_eq!(cluster.instances(), []);
    cluster.wait_no_locks();
    // The rollback has freed the inodes, so one disk fits.
    add("web2.t", &["0:size=4M"]).success();
}

/// Launch options that run the daemon in its own mount namespace, which `script` sets up.
fn mounted(cluster: &Cluster, script: &str) -> Launch {
    let script = format!("{script} && exec \"$@\"");
    // Without root, become root in a new user namespace if the system allows that.
    let own =
        if is_root() { vec!["--mount"] } else { vec!["--user", "--map-root-user", "--mount"] };
    let mut through = vec!["/usr/bin/unshare"];
    through.extend(own);
    through.extend(["/bin/sh", "-c", &script, "sh"]);
    let through: Vec<String> = through.into_iter().map(str::to_owned).collect();
    let mut words: Vec<_> = through.iter().map(Into::into).collect();
    words.push("/bin/true".into());
    let tried = Program::start(&cluster.place, &words, &[], None).finish();
    assert!(tried.is_success(), "nothing can be mounted here: {tried}");
    Launch { through, ..Launch::default() }
}

fn copy(cluster: &Cluster, from: &Path, to: &Path) {
    let words = ["/bin/cp", "-a", &format!("{}/.", from.display()), path(to)];
    let words: Vec<_> = words.iter().map(Into::into).collect();
    Program::start(&cluster.place, &words, &[], None).finish().success();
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
fn a_log_on_a_full_file_system_goes_on_with_its_reserve_and_loses_no_job() {
    let mut cluster = Cluster::made();
    let log = cluster.node(1).state_dir.join("log");
    let aside = cluster.place.join("log-before");
    let log_text = log.display();
    std::fs::create_dir_all(&aside).expect("a place beside it");
    copy(&cluster, &log, &aside);
    let script = format!(
        "mount -t tmpfs -o size=12m tmpfs {log_text} && cp -a {}/. {log_text}/",
        aside.display()
    );
    let launch = mounted(&cluster, &script);
    cluster.start_as(1, &launch);
    cluster.gantry(&["debug", "delay", "0.01"]).success();

    let inside = format!("/proc/{}/root{log_text}", cluster.daemon_pid(1));
    let inside = Path::new(&inside);
    eventually("some room is kept", || inside.join("reserve").exists().then_some(()));
    let filler = inside.join("filler");
    fill(&filler);
    // A long reason makes the log need new blocks soon.
    let reason = "x".repeat(16 * 1024);
    let words = ["debug", "delay", "--submit", "--print-jobid", "--reason", &reason, "0.01"];
    let mut acknowledged = 1;
    let mut refused = 0;
    let first = loop {
        let submitted = cluster.gantry(&words);
        if submitted.code() != Some(0) {
            break submitted;
        }
        acknowledged += 1;
        assert!(acknowledged < 500, "the log never needed space");
    };
    let text = first.failure(1);
    assert!(text.contains("No space left on device"), "the reason is not said: {first}");
    assert_eq!(first.stdout, "", "a number was given for what is not on disk");
    eventually("the same daemon takes jobs again", || {
        refused += 1;
        (cluster.gantry(&words).code() == Some(0)).then_some(())
    });
    acknowledged += 1;
    assert!(filler.exists() && !inside.join("reserve").exists());

    // Free the space and check that a restarted daemon has all jobs.
    std::fs::remove_file(&filler).expect("the filler");
    let end_well = |cluster: &Cluster| {
        eventually("every job that was acknowledged ends well", || {
            let jobs = cluster.jobs();
            let n_good = jobs.iter().filter(|(_, status)| status == "success").count();
            (jobs.len() == n_good && (acknowledged..=acknowledged + refused).contains(&n_good))
                .then_some(())
        });
    };
    // Copy the log only when it has stopped growing. Otherwise the copy is refused as outdated.
    end_well(&cluster);
    copy(&cluster, inside, &log);
    cluster.kill(1);
    cluster.start(1);
    end_well(&cluster);
    cluster.wait_no_locks();
}

#[test]
fn a_log_that_cannot_grow_for_a_while_refuses_jobs_and_then_takes_them_again() {
    let mut cluster = Cluster::made();
    cluster.start_as(1, &limited(&[]));
    for _ in 0..3 {
        cluster.gantry(&["debug", "delay", "0.01"]).success();
    }
    let before = cluster.jobs();
    limit_files(&cluster, cluster.daemon_pid(1), "1");
    let refused = cluster.gantry(&["debug", "delay", "--submit", "--print-jobid", "0.01"]);
    let text = refused.failure(1);
    assert!(text.contains("File too large"), "the reason is not said: {refused}");
    assert_eq!(refused.stdout, "", "a number was given for what is not on disk");

    limit_files(&cluster, cluster.daemon_pid(1), "unlimited");
    eventually("the same daemon takes jobs again", || {
        (cluster.gantry(&["debug", "delay", "0.01"]).code() == Some(0)).then_some(())
    });
    assert_eq!(cluster.jobs()[..before.len()], before[..]);
    cluster.wait_no_locks();
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_full_repository_can_be_pruned() {
    let mut cluster = Cluster::made();
    let place = cluster.place.join("main");
    std::fs::create_dir(&place).expect("a place to mount on");
    let launch = mounted(&cluster, &format!("mount -t tmpfs -o size=8m tmpfs {}", path(&place)));
    cluster.start_as(1, &launch);
    cluster
        .line(&format!("repository add --keep-last 1 --key-file {0}.key main {0}/r", path(&place)));
    cluster.add("web1.t", &["--no-start", "-H", "fake"]).success();
    for text in ["first", "second"] {
        crate::repository::back_up(&cluster, text);
    }
    let filler = format!("/proc/{}/root{}/filler", cluster.daemon_pid(1), path(&place));
    std::fs::write(filler, vec![1; 8 << 20]).expect_err("it is full");

    cluster.line("backup prune -f");
    assert_eq!(cluster.line("backup catalog --no-headers -o id web1.t").lines().count(), 1);
}
