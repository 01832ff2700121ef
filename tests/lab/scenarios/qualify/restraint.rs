//! What a qualification leaves alone, removes and publishes. The daemons run on the host.

use gantry_lab::Sandbox;

use super::{QUALIFY, assert_nothing_is_left, assert_qualifies};

const KERNEL: &str = "--kernel /run/lab/kernel/boot/vmlinuz-*";

/// Everything of the cluster that a qualification could change.
const DESCRIBE: &str = "gantry instance list -o name,status,serial_no
    GANTRY_DIALECT=gantry gantry bin list
    gantry node list -o name,role,tags; gantry image list; gantry firewall list
    gantry backup catalog -o instance,id; gantry backup catalog -o id web1
    mkdir -p local; find shared local -type f -not -name .gantry-cluster | sort";

/// Nodes in network namespaces of their own, each with the bridge `br0` on a common switch.
fn cluster(names: &[&str]) -> Sandbox {
    let lab = Sandbox::create();
    lab.run(r#". "$REPO/tests/lab/environment"; ln -s "$dir/kernel" kernel"#);
    for (index, name) in names.iter().enumerate() {
        let address = format!("192.0.2.{}", 11 + index);
        lab.run(&format!(
            "ip netns add {name}
             ip link add to{index} up master xen-br0 type veth peer eth0 netns {name}
             ip -n {name} link add br0 up type bridge; ip -n {name} link set eth0 master br0 up
             ip -n {name} address add {address}/24 dev br0; ip -n {name} link set lo up"
        ));
        if index == 0 {
            lab.run(&format!("ip address add {address}/32 dev lo"));
            lab.init_cluster_at(&format!("{address}:1811"), "-N link=br0 --master-ip none");
            lab.run(&format!("ip address delete {address}/32 dev lo"));
        } else {
            lab.add_node(name, &format!("{address}:1811"));
        }
    }
    lab
}

/// Adds what an operator has: a guest, and a repository that would prune its older backup.
fn add_bystanders(lab: &Sandbox) {
    lab.run(
        r#"cp "$REPO/hv/guest/tiny.img" .
        gantry instance add -t sharedfile -s 4M -B memory=32 -n a --no-nics \
          --image $PWD/tiny.img web1
        gantry repository add --key-file key vault $PWD/vault
        gantry backup create web1; gantry backup create web1
        gantry repository modify --keep-last 1 vault"#,
    );
}

#[test]
#[ignore = "needs the lab"]
fn a_run_changes_nothing_else_and_its_report_names_nothing() {
    let lab = cluster(&["a", "zurich"]);
    add_bystanders(&lab);
    lab.run(
        "gantry firewall add --rule in:accept,proto=tcp,port=22 only-ssh
        gantry network create backend
        gantry network add --network 203.0.113.0/24 dmz
        gantry network connect -N mode=routed,link=main dmz
        gantry network set-firewall dmz only-ssh",
    );
    for (node, other) in [("a", "192.0.2.12"), ("zurich", "192.0.2.11")] {
        lab.run(&format!("ip netns exec {node} sysctl -q net.ipv4.ip_forward=1"));
        lab.run(&format!("ip -n {node} route add 203.0.113.0/24 via {other}"));
    }
    let before = lab.run(DESCRIBE);

    let checks = [
        "migrate +kvm, file",
        "snapshot",
        "backup +kvm, file,",
        "network +network 1",
        "network +network 2",
    ];
    let report = assert_qualifies(&lab, KERNEL, &checks);

    lab.run(DESCRIBE).assert_is(before.text());
    report.assert_matches("qemu [0-9]+\\.");
    let document = lab.run(&format!("{QUALIFY} {KERNEL} --json --skip storage 2>/dev/null"));
    for output in [report, document] {
        output
            .assert_lacks(r"zurich|lab\.example|backend|dmz|vault|br0|web1|192\.0|203\.0|/run/lab");
    }
}

/// Starts a qualification, and waits until its progress matches a pattern.
fn start_until(lab: &Sandbox, options: &str, pattern: &str) {
    lab.run(&format!("{QUALIFY} {KERNEL} {options} >progress 2>&1 & echo $! >qualify.pid"));
    lab.wait_for("cat progress", pattern);
}

fn wait_until_as_before(lab: &Sandbox, before: &str) {
    lab.wait_for("! pgrep -f 'cluster [q]ualify'", "");
    lab.run(DESCRIBE).assert_is(before);
}

#[test]
#[ignore = "needs the lab"]
fn a_killed_run_is_cleaned_up_automatically() {
    let lab = cluster(&["a"]);
    add_bystanders(&lab);
    let before = lab.run(DESCRIBE);
    for (signal, moment) in
        [("KILL", "^Running"), ("TERM", "passed +kill"), ("KILL", "passed +backup")]
    {
        start_until(&lab, "--skip snapshots", moment);
        lab.run(&format!("kill -{signal} $(cat qualify.pid)"));
        wait_until_as_before(&lab, before.text());
    }
}

#[test]
#[ignore = "needs the lab"]
fn cleanup_removes_a_run_whose_machine_died_but_nothing_that_resembles_it() {
    let lab = cluster(&["a"]);
    start_until(&lab, "--storage file", "passed +write");
    lab.run("kill -KILL $(pgrep -f '[c]leanup-after') $(cat qualify.pid)");
    let guest = lab.run("gantry instance list --no-headers -o name");
    let guest = guest.text();
    lab.run(&format!(
        r#"gantry instance clone {guest} {guest}-kept
        cp "$REPO/hv/guest/tiny.img" .; gantry image add --name qualify-20270110-root $PWD/tiny.img
        gantry instance add -t file -s 4M --no-start --no-nics --image $PWD/tiny.img {guest}7
        gantry repository add --key-file key vault $PWD/vault
        gantry backup create {guest}; gantry backup create {guest}7"#
    ));

    lab.assert_fails("gantry cluster qualify --cleanup", "Not confirmed");
    lab.run("gantry cluster qualify --cleanup --force");

    lab.run("gantry instance list --no-headers -o name")
        .assert_is(&format!("{guest}-kept\n{guest}7"));
    lab.run("gantry backup catalog --no-headers -o instance").assert_is(&format!("{guest}7"));
    lab.run("gantry image list --no-headers -o name").assert_is("qualify-20270110-root");
}

#[test]
#[ignore = "needs the lab"]
fn test_guests_are_neither_exported_nor_held_to_the_policy() {
    let lab = cluster(&["a"]);
    add_bystanders(&lab);
    lab.run(
        "gantry cluster modify --ipolicy-std-specs cpu-count=8 --ipolicy-bounds-specs \
         min:cpu-count=8,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/\
         max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12",
    );
    start_until(&lab, "--storage file", "passed +write");
    lab.run("kill -STOP $(cat qualify.pid)");
    lab.run("gantry instance list").assert_matches("qualify-");

    for command in ["GANTRY_DIALECT=gantry gantry export", "gantry cluster verify"] {
        let output = lab.run(command);
        output.assert_matches("web1");
        output.assert_lacks("qualify-");
    }
}

#[test]
#[ignore = "needs the lab"]
fn a_plan_warns_if_the_guests_cannot_be_built() {
    let lab = cluster(&["a"]);
    let plan = lab.run(&format!("{QUALIFY} --plan --kernel /absent"));
    plan.assert_matches("^Warning: cannot build the test guest");
    plan.assert_matches("^write .* planned");
}

#[test]
#[ignore = "needs the lab"]
fn guests_migrate_between_two_types_of_processors() {
    let lab = cluster(&["a", "b"]);
    lab.kill_daemon("b");
    lab.run(
        "sed 's/^model name.*/model name : Other/' /proc/cpuinfo >cpuinfo
        ip netns exec b sh -c 'mount --bind cpuinfo /proc/cpuinfo
          exec gantry daemon --state-dir $PWD/b' >b.log 2>&1 &",
    );
    lab.wait_for("gantry cluster getmaster --state-dir b", ".");
    let report =
        assert_qualifies(&lab, &format!("{KERNEL} --skip storage,networks"), &["change-processor"]);
    report.assert_matches("^6 passed");
}

/// Switches a node by killing and starting its processes.
const POWER_SWITCH: &str = r#"#!/bin/sh
cd /run/lab
case $1 in
power-off) echo "$2" >>switched-off; touch "$2.off"; ip netns pids "$2" | xargs -r kill -9 ;;
power-on)
  rm -f "$2.off"
  setsid -f ip netns exec "$2" bin/gantry daemon --state-dir "$PWD/$2" >>"$2.log" 2>&1 ;;
power-status)
  if [ -e "$2.off" ]; then echo '{"powered": false}'; else echo '{"powered": true}'; fi ;;
esac"#;

/// The first three nodes are master candidates.
fn cluster_with_power_control(names: &[&str]) -> Sandbox {
    let lab = cluster(names);
    add_bystanders(&lab);
    lab.write("power", POWER_SWITCH);
    lab.run(
        "chmod +x power; gantry node modify --master-candidate yes b
         gantry node modify --master-candidate yes c
         gantry cluster modify --node-parameters oob_program=$PWD/power \
           --candidate-pool-size 3 --auto-failover yes",
    );
    lab.wait_for(crate::voter::COUNT_VOTERS, "^3 ");
    lab.wait_for("gantry node list --no-headers -o fencing c", "^power");
    lab
}

const FENCE: &str = "--skip storage,networks --force --fence";

#[test]
#[ignore = "needs the lab"]
fn only_an_empty_node_is_switched_off_and_it_comes_back() {
    let lab = cluster_with_power_control(&["a", "b", "c", "d"]);
    lab.run("gantry instance migrate -f -n b web1");
    let before = lab.run(DESCRIBE);

    lab.assert_fails(&format!("{QUALIFY} {KERNEL} {FENCE} b"), "node of an instance");
    lab.assert_fails(&format!("{QUALIFY} {KERNEL} --fence c"), "Not confirmed");
    assert_qualifies(&lab, &format!("{KERNEL} {FENCE} c"), &["fence"]);

    lab.run("sort -u switched-off").assert_is("c");
    lab.run(DESCRIBE).assert_is(before.text());
    lab.wait_for(crate::voter::COUNT_VOTERS, "^3 ");
}

#[test]
#[ignore = "needs the lab"]
fn a_node_comes_back_if_the_run_is_killed_while_it_is_off() {
    let lab = cluster_with_power_control(&["a", "b", "c"]);
    let before = lab.run(DESCRIBE);
    start_until(&lab, &format!("{FENCE} c"), "passed +write");
    lab.wait_for("gantry node list --no-headers -o offline c", "Y");

    lab.run("kill -KILL $(cat qualify.pid)");

    wait_until_as_before(&lab, before.text());
    lab.run("test ! -e c.off");
    lab.wait_for(crate::voter::COUNT_VOTERS, "^3 ");
    assert_nothing_is_left(&lab);
}
