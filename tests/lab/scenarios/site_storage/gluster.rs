//! Gluster with three replicas, and with the sharding of its profile for virtual machines.

use gantry_lab::{Hardware, Machine, boot, form_cluster};

use super::rounds::Site;
use super::{VERIFY, Writer, add_writer};

/// Nothing listens on lab3, which is the first server that the nodes try.
const ATTACH: &str = "GANTRY_DIALECT=gantry gantry storage attach gluster host=lab3+lab1 --default";

const CREATE_VOLUME: &str = "modprobe loop
for n in 1 2 3; do
  mke2fs -q -t ext4 /srv/b$n.img 200M
  mount --mkdir -o loop /srv/b$n.img /srv/b$n
done
gluster --mode=script volume create gv0 replica 3 lab1:/srv/b{1,2,3}/brick force
gluster volume set gv0 group virt
gluster volume set gv0 features.shard-block-size 4MB
gluster volume start gv0";

fn kill_brick(server: &Machine, number: u8) {
    server.run(&format!("kill -9 $(cat /run/gluster/vols/gv0/*-b{number}-brick.pid)"));
}

fn heal(server: &Machine) {
    server.run("gluster volume start gv0 force");
    server.wait_for(&format!("({VERIFY}) | grep -c Gluster || true"), "^0$");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_outlives_a_brick_and_then_runs_from_the_healed_one() {
    let machines = boot(Hardware::Storage);
    let [lab1, lab2] = &machines;
    form_cluster(&machines, "--enabled-disk-templates file");
    lab1.run("modprobe fuse; glusterd");
    lab2.run("modprobe fuse");
    lab1.wait_for("gluster pool list", "Connected");
    lab1.assert_fails(ATTACH, "lab1.example.*lab2.example: Gluster volume gv0 cannot hold disks");
    lab1.run(CREATE_VOLUME);
    lab1.run(ATTACH);
    lab1.run("gantry node list-storage --no-headers -t gluster -o name,size lab2")
        .assert_matches(r"^gv0 +1[78]\dM");
    let too_large = "gantry instance add --no-nics --no-install -n lab1 -s 300M web2";
    lab1.assert_fails(too_large, "not enough space in Gluster volume gv0");
    add_writer(lab1, "-t gluster -n lab2");
    let mut writer = Writer::default();
    writer.assert_continues(lab1);

    kill_brick(lab1, 1);
    writer.assert_continues(lab1);
    lab1.run("gantry instance migrate -f -n lab1 web1; gantry instance grow-disk web1 0 8M");
    let report = lab1.run(VERIFY);
    report.assert_matches("WARNING: group default: brick lab1:/srv/b1/brick .* is down");
    report.assert_matches("WARNING: group default: the replicas .* are not healed yet");

    heal(lab1);
    kill_brick(lab1, 2);
    writer.assert_nothing_is_lost(lab1);

    // A sharded file cannot be searched for holes.
    lab1.run("gantry instance shutdown --timeout 0 web1");
    lab1.run("gantry repository add --key-file /srv/key main /srv/backups");
    lab1.run("gantry backup create web1");
    lab1.run("gantry backup restore -t file -n lab1 --no-start --from web1 copy");
    lab1.run(
        "cmp /run/gantry/gluster/gv0/ganeti/*.0 $(find /var/lib/gantry -path '*/copy/*disk0')",
    );

    kill_brick(lab1, 3);
    lab1.wait_for(VERIFY, "ERROR: .*Gluster volume gv0 (has lost its quorum|cannot hold disks)");
}

fn lose_brick<const NUMBER: u8>(site: &mut Site) {
    kill_brick(&site.lab1, NUMBER);
    site.assert_guest_writes();
    heal(&site.lab1);
}

#[test]
#[ignore = "needs the lab"]
fn rounds_of_power_cuts_lost_bricks_and_frozen_nodes() {
    let machines = boot(Hardware::Storage);
    let load_fuse = |lab: &Machine| drop(lab.run("modprobe fuse"));
    machines.iter().for_each(load_fuse);
    form_cluster(&machines, "--enabled-disk-templates file");
    machines[0].run("glusterd");
    machines[0].wait_for("gluster pool list", "Connected");
    machines[0].run(CREATE_VOLUME);
    machines[0].run(ATTACH);
    Site::new(machines, load_fuse).run(&[
        Site::cut_power_and_fail_over,
        lose_brick::<1>,
        Site::freeze_machine,
        Site::migrate_there_and_back,
        lose_brick::<2>,
    ]);
}
