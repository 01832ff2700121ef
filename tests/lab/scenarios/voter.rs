//! A Linux guest of one cluster is the third master candidate of another (`docs/nodes.md`).
//!
//! covers: S231

use gantry_lab::{LINUX, POLICY, Sandbox};

/// Prints the number of voters, and those that do not answer.
pub(crate) const COUNT_VOTERS: &str = "gantry cluster info --json | python3 -c 'import json, sys
members = json.load(sys.stdin)[\"raft_members\"]
print(len(members[\"voters\"]), members[\"silent\"])'";

const OUTER: &str = "gantry --state-dir /run/lab/outer";

fn build_guest(lab: &Sandbox) {
    let added = lab.run("gantry node add --vm-capable no guest");
    lab.run("mkdir -p root/{bin,dev,etc,proc,sys}; strip -o root/bin/gantry bin/gantry");
    lab.run("ldd bin/gantry | grep -o '/[^ ]*' | xargs cp -L --parents -t root");
    lab.write("root/etc/group", "root:x:0:");
    lab.write("root/etc/passwd", "root:x:0:0::/:/bin/sh");
    lab.write("root/token", added.join_token());
    lab.run("mkfs.ext4 -q -d root disk.img 700M");
    lab.build_linux("voter", "virtio_net");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_that_has_lost_its_power_still_makes_a_majority() {
    let lab = Sandbox::create();
    lab.run(&format!(
        "gantry cluster init --node-name a --address 192.0.2.1:1811 --enabled-hypervisors fake \
         --enabled-disk-templates diskless --master-ip none {POLICY} inner.example"
    ));
    lab.start_daemon("a");
    lab.add_node("b", "192.0.2.1:1812");
    build_guest(&lab);
    lab.run(&format!(
        "{OUTER} cluster init --node-name outer --address 127.0.0.1:1813 --master-ip none \
         --enabled-disk-templates file --file-storage-dir /run/lab/local {POLICY} outer.example"
    ));
    lab.start_daemon("outer");

    lab.run(&format!(
        "{OUTER} instance add -s 700M -B memory=384 -H kvm:{LINUX} --image $PWD/disk.img guest"
    ));
    lab.wait_for(COUNT_VOTERS, r"^3 \[\]$");
    lab.assert_fails("gantry instance add -n guest -o noop --no-nics web1", "vm.capable");

    lab.run(&format!("{OUTER} instance shutdown --timeout 0 guest"));
    lab.run(&format!("{OUTER} instance startup guest"));
    lab.kill_daemon("a");
    lab.wait_for("gantry --state-dir /run/lab/b debug delay 0.01", "");
}
