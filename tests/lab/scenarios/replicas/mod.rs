//! Scenarios that check that no command uses an outdated replica without being forced, or deletes
//! the only current replica.

mod pair;
mod random;

use gantry_lab::{Hardware, Machine, boot, form_cluster};
use pair::{HEALTH_COMMAND, ReplicaPair};

const FAILOVER: &str = "gantry instance failover -f web1";
const FORCED_FAILOVER: &str = "gantry instance failover -f --ignore-consistency web1";

#[test]
#[ignore = "needs the lab"]
fn a_replica_that_was_cut_off_needs_force_and_the_other_side_can_be_kept() {
    let mut pair = ReplicaPair::new();
    pair.isolate(3);
    let unreplicated_block = pair.write(2).expect("it continues");
    pair.master().wait_for(HEALTH_COMMAND, "disconnected");
    pair.power_off(2);
    pair.reconnect(3);
    pair.wait_for_node(3);
    pair.set_offline(2, true);
    pair.master().assert_fails(FAILOVER, "degraded on target node.* since ");
    pair.master().run(FORCED_FAILOVER).assert_matches("loses data.* since ");
    pair.write(3).expect("it has taken over");

    pair.power_on(2);
    pair.set_offline(2, false);
    let master = pair.master();
    master.wait_for(HEALTH_COMMAND, "standalone");
    master.assert_fails("gantry instance replace-disks -s web1", "resolve-split-brain");
    master.run("gantry instance shutdown web1");
    master.run("gantry instance resolve-split-brain -f --keep lab2 web1");
    master.run("gantry instance startup web1");
    assert_eq!(pair.read_blocks(3), [unreplicated_block].into());
}

#[test]
#[ignore = "needs the lab"]
fn the_secret_of_a_link_is_not_in_the_files_of_the_master() {
    let pair = ReplicaPair::new();
    let secret = pair.node(2).run(r#"drbdsetup show | grep shared-secret | cut -d '"' -f 2"#);
    secret.assert_matches("^[0-9a-f]{32}$");
    let master = pair.master();
    master.run(
        "gantry state export --cluster-key /tmp/key /tmp/export; grep -q disk0_data /tmp/export",
    );
    let search =
        format!("grep -rl -D skip {} /tmp/export /var/lib/gantry || echo $?", secret.text());
    assert_eq!(master.run(&search).text(), "1");
}

#[test]
#[ignore = "needs the lab"]
fn a_device_that_returns_with_old_data_is_neither_used_nor_copied() {
    let mut pair = ReplicaPair::new();
    pair.kill_device(2);
    let block_on_peer = pair.write(2).expect("the peer takes it");
    pair.master().wait_for(HEALTH_COMMAND, "^failed");
    pair.power_off(2);
    pair.power_off(3);
    pair.power_on(2);
    pair.set_offline(3, true);
    let master = pair.master();
    master.wait_for(HEALTH_COMMAND, "outdated");
    master.assert_fails("gantry instance replace-disks -n lab1 web1", "since");
    master.assert_fails("gantry instance startup web1", "since");

    pair.power_on(3);
    pair.set_offline(3, false);
    pair.master().run("gantry instance activate-disks --wait-for-sync web1");
    assert_eq!(pair.read_blocks(2), [block_on_peer].into());
}

#[test]
#[ignore = "needs the lab"]
fn a_replica_that_was_never_filled_cannot_be_forced() {
    let mut pair = ReplicaPair::new();
    pair.master().run("gantry cluster modify -D drbd:resync-rate=40");
    pair.master().run("gantry instance replace-disks --submit -s web1");
    pair.node(3).wait_for("drbdsetup events2 --now all", "SyncTarget");
    pair.power_off(2);
    pair.set_offline(2, true);

    pair.master().assert_fails(FORCED_FAILOVER, "never copied completely");
    let report = pair.master().try_run("gantry cluster verify --live");
    report.assert_matches("_data_replaced is an old copy");
    report.assert_lacks("lvremove");
}

#[test]
#[ignore = "needs the lab"]
fn with_fencing_a_primary_writes_alone_only_after_the_log_knows() {
    let mut pair = ReplicaPair::new();
    pair.set_fencing(true);
    pair.cut_replication(3);
    let recorded = pair.write(2).expect("the master is reachable");
    pair.reconnect(3);
    pair.master().wait_for(HEALTH_COMMAND, "^ok");

    pair.isolate(2);
    assert_eq!(pair.write(2), None);
    pair.power_off(2);
    pair.set_offline(2, true);
    pair.master().run(FAILOVER).assert_lacks("cannot tell|loses");
    assert_eq!(pair.read_blocks(3), [recorded].into());
}

#[test]
#[ignore = "needs the lab"]
fn a_lost_device_is_repaired_although_an_idle_replica_is_on_it() {
    let mut pair = ReplicaPair::new();
    let written = pair.write(2).expect("all is well");
    let master = pair.master();
    master.run("gantry instance shutdown web1");
    master.run("gantry instance add -t plain -n lab3 -s 4M --no-install --no-nics web2");
    pair.node(3).run("vgextend -q xenvg /dev/vdc; echo 1 >/sys/block/vdb/device/../remove");

    master.run("gantry node repair-storage -f --ignore-consistency lab3 lvm-vg xenvg");
    master.run("gantry instance list --no-headers -o disk_health web2").assert_is("lost");
    master.run(HEALTH_COMMAND).assert_lacks("^ok");
    master.run("gantry instance replace-disks --auto web1");
    assert_eq!(pair.read_blocks(3), [written].into());
}

#[test]
#[ignore = "needs the lab"]
fn a_failover_waits_until_drbd_has_noticed_the_power_loss() {
    let mut pair = ReplicaPair::new();
    let block = pair.write(2).expect("all is well");
    // Set a ping timeout that is longer than the next two commands take.
    let endpoints = "$(drbdsetup show | awk '/address/ { print $3 }' | tr -d ';' | tac)";
    pair.node(3).run(&format!("drbdsetup net-options {endpoints} --ping-timeout=200"));

    pair.power_off(2);
    pair.set_offline(2, true);
    pair.master().run(FAILOVER);

    pair.write(3).expect("the new primary writes");
    assert!(pair.read_blocks(3).contains(&block));
}

#[test]
#[ignore = "needs the lab"]
fn replicas_stay_connected_while_their_link_stalls_for_two_seconds() {
    let machines: [Machine; 2] = boot(Hardware::Plain);
    machines.iter().for_each(Machine::create_volume_group);
    // With a ping every second, one falls into the stall.
    let options = "--enabled-disk-templates drbd --enabled-hypervisors fake \
        -D drbd:net-custom=--ping-int=1";
    form_cluster(&machines, options);
    let [lab1, _] = &machines;
    lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");

    lab1.run("ip route add blackhole 198.51.100.2; sleep 2; ip route flush type blackhole");
    lab1.run("dd if=/dev/zero of=$(echo /dev/drbd[0-9]*) count=1 oflag=direct conv=nocreat");

    lab1.run("dmesg").assert_lacks("PingAck did not arrive");
    lab1.run(HEALTH_COMMAND).assert_is("ok");
}
