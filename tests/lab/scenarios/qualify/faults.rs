//! Faults that no job notices, and that the test guests do.

use gantry_lab::{Hardware, boot, form_cluster};

use super::{QUALIFY, assert_nothing_is_left};

/// These faults need the lab's kernel, under which a container starts much faster than a KVM guest.
const CONTAINERS: &str = "--enabled-hypervisors lxc";

/// The first MiB has LVM's metadata, which must keep working. The offset hides it on `/dev/vdb`.
const SOUND_TABLE: &str = "0 2048 linear /dev/vdb 2048\n2048 2097152 linear /dev/vdb 4096";
const DROPPING_TABLE: &str =
    "0 2048 linear /dev/vdb 2048\n2048 2097152 flakey /dev/vdb 4096 0 1000 1 drop_writes";

#[test]
#[ignore = "needs the lab"]
fn a_storage_that_begins_to_drop_writes_fails() {
    let machines = boot::<1>(Hardware::Plain);
    let [lab] = &machines;
    lab.write("sound", SOUND_TABLE);
    lab.write("dropping", DROPPING_TABLE);
    lab.run("dmsetup create array sound; vgcreate -q xenvg /dev/mapper/array");
    form_cluster(&machines, &format!("{CONTAINERS} --enabled-disk-templates plain"));

    lab.run(&format!("({QUALIFY} --skip networks || touch failed) >report 2>progress &"));
    lab.wait_for("cat progress", "write .lxc").assert_matches("passed +write");
    lab.run("dmsetup load array dropping; dmsetup resume array");

    lab.wait_for("test -e failed", "");
    lab.run("cat report").assert_matches("FAILED +data that were written and flushed are lost");
    assert_nothing_is_left(lab);
}

/// Stands for a switch port that lacks VLAN 20, and that has no jumbo frames in VLAN 30.
const SWITCH_PORT: &str = "table netdev switch {
  chain port {
    type filter hook ingress device eth1 priority 0
    vlan id 20 drop
    vlan id 30 meta length > 1518 drop
  }
}";

#[test]
#[ignore = "needs the lab"]
fn a_missing_vlan_and_a_wrong_mtu_fail() {
    let machines = boot::<2>(Hardware::Plain);
    let [lab1, lab2] = &machines;
    for machine in &machines {
        machine.run("modprobe -a loop veth 8021q");
        machine.run("for each in eth1 eth2 xen-br0; do ip link set $each mtu 9000; done");
        machine.run("ip link set xen-br0 type bridge vlan_filtering 1");
        // The daemons keep to small packets.
        machine.run(&format!(
            "for net in 192.0.2 198.51.100; do
               ip route replace $net.0/24 dev xen-br0 src $net.{} mtu 1500
             done",
            machine.number()
        ));
    }
    lab2.write("switch", SWITCH_PORT);
    lab2.run("nft -f switch");
    form_cluster(&machines, &format!("{CONTAINERS} --enabled-disk-templates file"));
    for (name, vlan) in [("jumbo", "30"), ("trunk", ":10:20")] {
        lab1.run(&format!("gantry network add {name}; gantry network modify --mtu 9000 {name}"));
        lab1.run(&format!("gantry network connect -N link=xen-br0,vlan={vlan} {name}"));
    }
    lab1.run("gantry cluster verify");

    let output = lab1.run(&format!("! {QUALIFY} --skip storage"));

    output.assert_matches(r"FAILED +network \(jumbo; .*small packets arrive, .*the MTU is 9000");
    output.assert_matches(r"passed +network \(trunk, VLAN 10; .*MTU 9000");
    output.assert_matches(r"FAILED +network \(trunk, VLAN 20; .*no packet arrives");
    assert_nothing_is_left(lab1);
}
