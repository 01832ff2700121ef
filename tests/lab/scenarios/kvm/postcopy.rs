//! Faults while the memory of a guest is split between two nodes.

use gantry_lab::Sandbox;

use super::two_nodes;

fn busy_guest() -> Sandbox {
    let lab = two_nodes();
    lab.run(r#"cp "$REPO/hv/guest/busy.img" .; truncate -s 1M busy.img"#);
    lab.run("gantry cluster modify -H kvm:migration_bandwidth=20,migration_caps=postcopy-ram");
    lab.run("gantry instance add --no-nics -n a -s 1M -B memory=32 --image $PWD/busy.img web1");
    assert_has_its_memory_on(&lab, "a");
    lab
}

/// The guest checks all its pages between two lines.
#[track_caller]
fn assert_has_its_memory_on(lab: &Sandbox, node: &str) {
    lab.assert_only_qemu_is_on(node);
    lab.wait_for_console("web1", r"BUSY.*\n.*BUSY.*\n?.*\z");
}

/// Starts a migration, signals the daemon of `victim` as soon as the guest has resumed on `target`,
/// and returns the job. One script does it all, because post-copy takes only a second.
fn signal_during_migration(lab: &Sandbox, signal: &str, victim: &str, target: &str) -> String {
    let job = lab.run(&format!(
        "offset=$(stat -c %s {target}.log)
         gantry instance migrate -f --submit --print-jobid -n {target} web1
         timeout 90 grep -q 'instance.resume.*call done' <(tail -c +$offset -f {target}.log)
         kill -{signal} $(cat {victim}.pid)"
    ));
    job.text().to_owned()
}

#[test]
#[ignore = "needs the lab"]
fn the_guest_survives_the_death_of_either_daemon() {
    let lab = busy_guest();
    lab.run("gantry instance migrate -f -n b web1").assert_matches("switching to post-copy");
    assert_has_its_memory_on(&lab, "b");
    for (victim, target) in [("b", "a"), ("b", "b"), ("a", "a")] {
        let job = signal_during_migration(&lab, "KILL", victim, target);
        lab.wait_for(&format!("test ! -e /proc/$(cat {victim}.pid)"), "");
        lab.start_daemon(victim);
        lab.run(&format!("gantry job watch {job}"));
        assert_has_its_memory_on(&lab, target);
    }
}

#[test]
#[ignore = "needs the lab"]
fn the_guest_survives_a_broken_link() {
    let lab = busy_guest();
    let job = signal_during_migration(&lab, "STOP", "b", "b");
    // The outage is longer than the link's idle timeout.
    lab.run("sleep 5; kill -CONT $(cat b.pid)");
    lab.run(&format!("gantry job watch {job}"));
    assert_has_its_memory_on(&lab, "b");
}
