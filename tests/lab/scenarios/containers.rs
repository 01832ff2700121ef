//! LXC and chroot with real containers under cgroup 2, as `docs/containers.md` describes them.
//!
//! covers: H107 H108 H109 H110 H111 H112 H113 H114 H146 O107

use gantry_lab::{Hardware, Machine, boot, form_cluster};

pub(crate) const ADD: &str = "gantry instance add -n lab1 -s 12M -B memory=64 web1";
pub(crate) const PROBES: &str = include_str!("../probes/lxc");

const KILL: &str = "echo 1 | tee /sys/fs/cgroup/gantry/*/guest/cgroup.kill";
const STATUS: &str = "gantry instance list --no-headers -o status web1";

pub(crate) fn cluster() -> Machine {
    let [lab] = boot(Hardware::Plain);
    lab.create_volume_group();
    lab.run("modprobe -a loop veth");
    let options = "--enabled-hypervisors lxc,chroot --enabled-disk-templates file,plain";
    form_cluster(std::slice::from_ref(&lab), options);
    lab
}

fn inside(command: &str) -> String {
    format!("{PROBES}box '{command}'")
}

#[track_caller]
fn assert_limit(lab: &Machine, file: &str, expected: &str) {
    lab.run(&format!("cat /sys/fs/cgroup/gantry/*/{file}")).assert_is(expected);
}

fn remove_and_check(lab: &Machine) {
    lab.run("gantry instance remove -f web1");
    lab.run("losetup; lvs; find /sys/fs/cgroup/gantry* -mindepth 1 -type d").assert_is("");
    lab.assert_fails("pgrep -ar R,S,D lxc", "");
}

#[test]
#[ignore = "needs the lab"]
fn a_container_on_a_partition_has_its_network_and_its_limits() {
    let lab = cluster();
    let two_disks = "--disk 0:size=12M --disk 1:size=4M --image /srv/root.img";
    lab.assert_fails(&format!("gantry instance add {two_disks} web1"), "exactly one disk");
    lab.run(&format!(
        "{ADD} -t plain --image /srv/partitioned.img \
         -H 'lxc:cpu_mask=1,extra_cgroups=pids,extra_config=lxc.cgroup2.pids.max = 77'"
    ));
    lab.wait_for_guest_boot(1);
    lab.run(&inside("hostname")).assert_is("web1");
    lab.run(&inside("ip address add 192.0.2.50/24 dev eth0 && ping -c 1 192.0.2.1"));
    lab.wait_for_guest_metrics(&[
        "cpu_seconds_total",
        "memory_used_bytes",
        "disk_read_bytes_total",
        "network_sent_bytes_total",
    ]);

    assert_limit(&lab, "guest/cpuset.cpus", "1");
    assert_limit(&lab, "cpu.max", "100000 100000");
    assert_limit(&lab, "guest/pids.max", "77");
    lab.assert_fails(&inside("mknod /dev/vdb b 254 16; head -c 1 /dev/vdb"), "not permitted");
    lab.assert_fails(&inside("mount -t tmpfs tmp /run"), "ermission denied|not permitted");
    lab.run("gantry instance modify -f -B minmem=32 -m 32 web1");
    assert_limit(&lab, "memory.max", "33554432");
    lab.run("gantry instance modify -f --net add web1").assert_matches("restart|reboot|next start");
    remove_and_check(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_container_counts_as_down_only_when_it_has_ended() {
    let lab = cluster();
    lab.run(&format!("gantry cluster watcher pause 1h; {ADD} --image /srv/root.img"));
    lab.wait_for_guest_boot(1);
    lab.run("gantry instance reboot -t soft web1");
    lab.wait_for_guest_boot(2);
    lab.kill_daemon();
    lab.start_daemon();
    lab.wait_for(STATUS, "^running");
    lab.wait_for_guest_boot(2);

    lab.run(KILL);
    lab.wait_for(STATUS, "ERROR_down");
    lab.run("gantry instance startup -H 'devices=c *:* rwm' web1");
    lab.run(&inside("mknod /dev/m c 1 11"));

    lab.kill_daemon();
    lab.run("rm /var/lib/gantry/run/lxc/*/record");
    lab.start_daemon();
    lab.assert_fails("gantry instance shutdown web1", "no record of its start");
    lab.run(KILL);
    lab.wait_for(&format!("gantry instance startup web1; {STATUS}"), "^running");
    lab.wait_for_guest_boot(4);
    remove_and_check(&lab);
}

#[test]
#[ignore = "needs the lab"]
fn a_chroot_starts_and_stops_through_its_script() {
    let lab = cluster();
    let add = format!("{ADD} --image /srv/root.img -H chroot:init_script=/broken");
    lab.assert_fails(&add, "code 7.*no luck");
    lab.run("gantry instance modify -H init_script=default web1; gantry instance startup web1");
    lab.run(STATUS).assert_is("running");
    lab.run("gantry instance reboot web1");
    lab.run("xargs </proc/$(pgrep -f '^sleep 100000')/root/calls").assert_is("start stop start");
    remove_and_check(&lab);
}

/// `tests/samples/README.md` says when to run this with `GANTRY_WRITE_SAMPLES=1`.
#[test]
#[ignore = "needs the lab"]
fn this_version_can_write_samples_of_its_records() {
    let lab = cluster();
    lab.run(&format!("{ADD} -H lxc -t plain --image /srv/root.img"));
    let record = lab.run("cat /var/lib/gantry/run/lxc/*/record");
    record.assert_matches(r#""phase":"Executing""#);
    if std::env::var_os("GANTRY_WRITE_SAMPLES").is_some() {
        let path = concat!("tests/samples/", env!("CARGO_PKG_VERSION"), "/lxc/record");
        gantry_lab::Shell::host().write(path, record.text());
    }
}
