//! Tests of orphan reaping. The single test needs its own process, because it would mistake the
//! zombie children of other tests for orphans.

use std::time::Duration;

use gantry_host::{Command, CommandRunner, OrphanReaper, ProcessIdentity, RealRunner};

async fn spawn_orphan() -> ProcessIdentity {
    let script = "sleep 600 >/dev/null 2>&1 & echo $!";
    let started = RealRunner.run(Command::new("/bin/sh").args(["-c", script])).await;
    let pid = String::from_utf8(started.expect("runs").stdout).expect("a number");
    ProcessIdentity::from_pid(pid.trim().parse().expect("a number"))
        .expect("readable")
        .expect("lives")
}

async fn kill(orphan: &ProcessIdentity) {
    assert!(orphan.kill().expect("ours"));
    assert!(orphan.wait_gone(Duration::from_secs(60)).await.expect("readable"));
}

#[tokio::test]
async fn orphan_reports_its_signal_once_and_is_reaped() {
    let mut orphans = OrphanReaper::adopt().expect("this kernel lists children");
    let tracked = spawn_orphan().await;
    assert_eq!(tracked.take_exit_signal(), None, "it lives");
    kill(&tracked).await;
    assert_eq!(tracked.take_exit_signal(), Some(9));
    assert_eq!(tracked.take_exit_signal(), None, "nothing is left of it");

    let forgotten = spawn_orphan().await;
    kill(&forgotten).await;
    let entry = format!("/proc/{}", forgotten.pid);
    orphans.reap().expect("readable");
    assert!(std::path::Path::new(&entry).exists(), "its owner may still wait for it");
    orphans.reap().expect("readable");
    assert!(!std::path::Path::new(&entry).exists());
}
