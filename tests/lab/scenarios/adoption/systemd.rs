//! Adoptions with the real packages and services of both programs, and what can go wrong in them.

use gantry_lab::{GanetiCluster, GanetiVersion, Shell};

use super::{assert_verifies, assert_writes, assert_writes_under_ganeti, interrupt};

const START: &str = "gantry adopt start --force";
const HAND_BACK: &str = "gantry adopt hand-back --force";
const STAGE: &str = "/var/lib/gantry-adoption/stage";

/// The arguments exclude the zombie that QEMU leaves for a while when it daemonizes.
const COUNT_QEMUS: &str = "pgrep -cf '^[^ ]*qemu.* -name web1'";

/// The rename that would have been the daemon's next action in [`cluster_with_failed_hand_back`].
const SWITCH_OVER: &str =
    "record=$(find /var/lib/gantry -name '*.staged'); mv $record ${record%.staged}";

/// Creates a cluster with `web1` on lab2. Without its boot sector, it would not survive a restart.
fn cluster<const N: usize>(version: GanetiVersion, options: &str) -> GanetiCluster<N> {
    let cluster = GanetiCluster::create(version);
    let master = &cluster.nodes[0];
    master.run(&format!(
        "gnt-instance add --no-name-check --no-ip-check -o writer -s 8M -n lab2 {options} web1"
    ));
    assert_writes_under_ganeti(&cluster.nodes[1], "web1");
    master.run("dd if=/dev/zero of=$(ls /srv/shared/disks/web1/*) count=1 conv=notrunc");
    cluster
}

#[track_caller]
fn assert_writes_under_gantry(node: &Shell) {
    assert_writes(node, "gantry instance console web1");
}

fn has_master_ip(node: &Shell) -> bool {
    node.run("ip address show to 192.0.2.100").matches("inet")
}

fn adopt_hand_back_and_replace(version: GanetiVersion) {
    let cluster = cluster(version, "");
    let [lab1, lab2] = &cluster.nodes;
    lab1.run(START).assert_lacks("still with Ganeti");
    lab2.run("systemctl restart gantry ganeti; ganeti-watcher || true");
    lab2.assert_fails("pgrep -x ganeti-noded", "");
    assert_writes_under_gantry(lab1);
    assert_verifies(lab1, "gantry cluster verify --live");

    lab1.run("gantry local users-setup --yes-do-it; systemctl restart gantry");
    lab1.run("systemctl enable --now gantry-gateway");
    lab1.wait_for("ss -ltnp", ":5080 .*gantry");

    lab2.run(HAND_BACK).assert_lacks("Warning");
    assert!(has_master_ip(lab2) && !has_master_ip(lab1));
    lab2.run("systemctl restart ganeti");
    assert_writes_under_ganeti(lab2, "web1");
    assert_verifies(lab2, "gnt-cluster verify");

    lab2.run(&format!("{START}; gantry adopt commit --force"));
    for node in &cluster.nodes {
        node.run("apt-get install --yes /srv/shared/gantry-ganeti-commands_*.deb");
    }
    lab1.run("gnt-instance migrate -f --non-live -n lab1 web1");
    assert_writes_under_gantry(lab1);
    assert_verifies(lab1, "gnt-cluster verify --live");
}

#[test]
#[ignore = "needs the lab"]
fn ganeti_3_0_is_adopted_handed_back_on_another_node_and_replaced() {
    adopt_hand_back_and_replace(GanetiVersion::V3_0);
}

#[test]
#[ignore = "needs the lab"]
fn ganeti_3_1_is_adopted_handed_back_on_another_node_and_replaced() {
    adopt_hand_back_and_replace(GanetiVersion::V3_1);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_that_cannot_move_keeps_running_and_has_its_console() {
    let cluster = cluster(GanetiVersion::V3_1, "-H kvm:disk_type=ide");
    let [lab1, lab2] = &cluster.nodes;
    lab1.run(START).assert_matches("still with Ganeti");
    assert_writes_under_gantry(lab1);
    lab1.run(HAND_BACK);
    assert_writes_under_ganeti(lab2, "web1");
}

/// Keeps a killed daemon down. `systemctl stop` would not do, because it wakes a frozen one.
fn disable_daemon_restart(node: &Shell) {
    node.run("mkdir /run/systemd/system/gantry.service.d");
    node.write("/run/systemd/system/gantry.service.d/lab.conf", "[Service]\nRestart=no");
    node.run("systemctl daemon-reload");
}

/// Returns a cluster in which `web1` is paused in two QEMUs, and its node is offline.
///
/// The guest is large, so that the daemon can be frozen while QEMU is sending it.
fn cluster_with_failed_hand_back() -> GanetiCluster<3> {
    let trace = "-H 'kvm:kvm_extra=-trace migrate_set_state -D /run/qemu%d.log' -B memory=2G";
    let cluster = cluster(GanetiVersion::V3_0, trace);
    let [lab1, lab2, _] = &cluster.nodes;
    lab1.run(START);
    disable_daemon_restart(lab2);
    // The new QEMU's log must not count: it says "active" before the old one is told to send.
    lab2.run(
        "daemon=$(systemctl show --value -p MainPID gantry)
         old_logs=$(ls /run/qemu*.log)
         truncate -s 0 $old_logs
         until grep -a active $old_logs; do sleep 0.01; done && kill -STOP $daemon &",
    );
    lab1.run(&format!("{HAND_BACK} >/tmp/output 2>&1 &"));
    lab2.wait_for("cat /run/qemu*.log", "completed");
    lab2.run("systemctl kill --signal KILL gantry");
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.wait_for("cat /tmp/output", "did not get");
    lab2.run("systemctl start gantry");
    cluster
}

#[test]
#[ignore = "needs the lab"]
fn a_removal_after_a_failed_hand_back_leaves_no_qemu() {
    let cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &cluster.nodes;
    lab1.run("gantry cluster watcher pause 1h");
    lab1.wait_for("gantry node modify -f --offline no lab2", "");
    lab2.run(COUNT_QEMUS).assert_is("2");
    lab1.run("gantry instance remove -f web1");
    lab2.assert_fails("pgrep -a qemu-system", "");
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_continues_although_its_hand_back_has_failed_with_the_daemon() {
    let cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &cluster.nodes;
    lab1.wait_for("gantry node modify -f --offline no lab2", "");
    assert_writes_under_gantry(lab1);
    lab2.wait_for(COUNT_QEMUS, "^1$");
    lab1.run(HAND_BACK);
    assert_writes_under_ganeti(lab2, "web1");
}

#[test]
#[ignore = "needs the lab"]
fn the_hints_lead_out_of_a_failed_hand_back_on_a_lost_node() {
    let mut cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &mut cluster.nodes;
    lab2.power_off();
    for command in [START, HAND_BACK] {
        lab1.assert_fails(command, "(?s)lab2.example is offline: web1.*failover --ignore-cons");
    }
    lab1.run("gantry instance failover -f --ignore-consistency -n lab3 web1");
    lab1.run(HAND_BACK);
    lab1.run("gnt-instance list --no-headers -o pnode").assert_is("lab3.example");
}

#[test]
#[ignore = "needs the lab"]
fn ganeti_does_not_get_the_paused_qemu_of_a_guest_that_has_ended() {
    let cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &cluster.nodes;
    lab1.run("gantry cluster watcher pause 1h");
    lab2.run("kill -9 $(cat /var/lib/gantry/run/kvm/*/pid)");
    lab1.wait_for("gantry node modify -f --offline no lab2", "");
    lab1.run(HAND_BACK);
    lab1.run("gnt-instance list --no-headers -o status").assert_is("ERROR_down");
}

#[test]
#[ignore = "needs the lab"]
fn a_start_resumes_a_guest_whose_hand_back_has_failed_after_its_switchover() {
    let cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &cluster.nodes;
    lab2.run(SWITCH_OVER);
    lab1.wait_for("gantry node modify -f --offline no lab2", "");
    lab1.assert_fails("gantry cluster verify", "handover of instance web1 did not finish");
    lab1.assert_fails("gantry instance reboot web1", "first resume it");
    lab1.run("gantry instance startup web1");
    assert_writes_under_gantry(lab1);
    lab2.run(COUNT_QEMUS).assert_is("1");
    lab1.run("gantry adopt status").assert_matches("still with Ganeti.*\n  web1");
}

#[test]
#[ignore = "needs the lab"]
fn a_hand_back_that_has_failed_after_its_switchover_prevents_the_commit() {
    let cluster = cluster_with_failed_hand_back();
    let [lab1, lab2, _] = &cluster.nodes;
    lab2.run(SWITCH_OVER);
    lab1.wait_for("gantry node modify -f --offline no lab2", "");
    lab1.run("gantry adopt status").assert_matches("may be paused.*\n  web1");
    lab1.assert_fails("gantry adopt commit --force", "handover.*has not finished: web1");
    let migrate = "gantry instance migrate -f --non-live -n lab3 web1";
    lab1.assert_fails(migrate, "handover.*did not finish");

    lab1.run(START);
    lab2.run(COUNT_QEMUS).assert_is("1");
    lab1.run(migrate);
    assert_writes_under_gantry(lab1);
}

#[test]
#[ignore = "needs the lab"]
fn a_guest_whose_adoption_has_failed_after_its_switchover_is_handed_back() {
    let cluster = cluster(GanetiVersion::V3_0, "");
    let [lab1, lab2, _] = &cluster.nodes;
    disable_daemon_restart(lab2);
    let old_qemu = lab2.run("pgrep qemu-system").text().to_owned();
    lab1.run(&format!("{START} >/tmp/output 2>&1 &"));
    // The daemon answers only after Ganeti's library has cleaned up after the old QEMU.
    lab2.run(&format!("while [ -e /proc/{old_qemu} ]; do sleep 0.01; done; pkill -9 -x gantry"));
    lab1.run("gantry node modify -f --offline yes lab2");
    lab1.wait_for("cat /tmp/output", "lab2.example is offline: web1");
    lab2.run("systemctl start gantry");
    lab1.wait_for("gantry node modify -f --offline no lab2", "");

    lab1.run(HAND_BACK);
    lab1.run("gnt-instance list --no-headers -o status web1").assert_is("running");
    lab2.run(COUNT_QEMUS).assert_is("1");
    assert_writes_under_ganeti(lab2, "web1");
}

#[test]
#[ignore = "needs the lab"]
fn only_a_node_that_is_off_can_be_left_out() {
    let mut cluster = cluster(GanetiVersion::V3_1, "");
    let [lab1, lab2, lab3] = &mut cluster.nodes;
    interrupt(lab1, START, "Starting Gantry on lab3");
    let hand_back = format!("{HAND_BACK} --lost-node lab3.example");
    for fault in ["mv .ssh keys", "systemctl stop ssh", "ip rule add sport 22 blackhole"] {
        lab3.run(fault);
        lab1.assert_fails(&hand_back, "lab3.example is still up");
    }

    lab3.power_off();
    let output = lab1.run(&format!("{hand_back} 2>&1"));
    lab1.run("gnt-node list --no-headers -o offline lab3.example").assert_is("Y");

    lab3.power_on(&cluster.network);
    lab3.run("mv -T keys .ssh");
    lab3.run(&output.last_capture("run there:((\n  .*)+)"));
    lab1.run("gnt-node add --readd --no-ssh-key-check lab3.example");
    lab3.assert_fails("pgrep -x gantry", "");
    lab3.run("test -e /etc/cron.d/ganeti");
    assert_verifies(lab1, "gnt-cluster verify");
    assert_writes_under_ganeti(lab2, "web1");
}

#[test]
#[ignore = "needs the lab"]
fn two_hand_backs_at_once_leave_one_master() {
    let cluster = cluster(GanetiVersion::V3_1, "");
    let [lab1, lab2] = &cluster.nodes;
    lab1.run(START);
    let outputs = std::thread::scope(|scope| {
        let threads = [lab1, lab2].map(|node| scope.spawn(|| node.try_run(HAND_BACK)));
        threads.map(|thread| thread.join().expect("it does not panic"))
    });
    let [first, second] = &outputs;
    assert_ne!(first.succeeded(), second.succeeded(), "{first}\n{second}");
    for (node, output) in cluster.nodes.iter().zip(&outputs) {
        assert_eq!(node.try_run("pgrep -x ganeti-wconfd").succeeded(), output.succeeded());
    }
    assert_writes_under_ganeti(lab2, "web1");
}

#[test]
#[ignore = "needs the lab"]
fn an_unfinished_hand_back_does_not_end_a_later_adoption() {
    let cluster = cluster(GanetiVersion::V3_1, "");
    let [lab1, lab2] = &cluster.nodes;
    lab1.run(START);
    interrupt(lab1, HAND_BACK, "Starting Ganeti");
    lab1.run(&format!("cp {STAGE} old-stage; {HAND_BACK}"));
    lab2.run(&format!("gnt-cluster master-failover; {START}"));

    lab1.run(&format!("cp old-stage {STAGE}"));
    lab1.assert_fails(HAND_BACK, "adopted again");
    assert_writes_under_gantry(lab1);
}

#[test]
#[ignore = "needs the lab"]
fn a_filter_that_rejects_jobs_stops_neither_direction() {
    let cluster = cluster(GanetiVersion::V3_0, "");
    let [lab1, lab2] = &cluster.nodes;
    for opcode in ["OP_NODE_ADD", "OP_CLUSTER_REDIST_CONF"] {
        let predicates = format!(r#"[["opcode", ["=", "OP_ID", "{opcode}"]]]"#);
        lab1.run(&format!("gnt-filter add --action=REJECT --predicates='{predicates}'"));
    }
    lab1.run(START);
    lab1.run(HAND_BACK).assert_matches("run `gnt-cluster redist-conf` yourself");
    assert!(has_master_ip(lab1));
    assert_writes_under_ganeti(lab2, "web1");
}

#[test]
#[ignore = "needs the lab"]
fn root_follows_no_link_that_ganetis_api_could_have_created() {
    let cluster = GanetiCluster::create(GanetiVersion::V3_1);
    let [lab] = &cluster.nodes;
    lab.run("ln -sf /etc/hostname /var/lib/ganeti/rapi/users");
    lab.assert_fails(START, "rapi/users");
    lab.run("test ! -e /var/lib/gantry-gateway/users");
}

#[test]
#[ignore = "needs the lab"]
fn only_root_may_describe_the_running_guests() {
    let cluster = GanetiCluster::create(GanetiVersion::V3_1);
    let [lab] = &cluster.nodes;
    let directory = "/run/ganeti/kvm-hypervisor";
    lab.run(&format!("mkdir -p {directory}; chown nobody {directory}"));
    lab.assert_fails(START, "only root can change");

    let show_owner = "stat -c '%U %a' /run/ganeti";
    let original = lab.run(show_owner);
    lab.run(&format!("chown root {directory}; {START}"));
    lab.run(show_owner).assert_is("root 755");
    lab.run(HAND_BACK);
    lab.run(show_owner).assert_is(original.text());
}

#[test]
#[ignore = "needs the lab"]
fn another_user_cannot_hold_up_an_adoption() {
    let cluster = GanetiCluster::create(GanetiVersion::V3_1);
    let [lab] = &cluster.nodes;
    let as_nobody = "setpriv --reuid nobody --regid nogroup --clear-groups";
    lab.run(&format!("cp /bin/sleep /srv/ganeti-noded; {as_nobody} /srv/ganeti-noded 1h &"));
    lab.run(START);
    lab.assert_fails(&format!("{as_nobody} flock /run/gantry-adopt.lock true"), "denied");
}

#[test]
#[ignore = "needs the lab"]
fn a_purge_keeps_the_state_only_for_gantrys_own_guests() {
    let cluster = cluster(GanetiVersion::V3_1, "");
    let [lab1, lab2] = &cluster.nodes;
    lab1.run(START);
    lab2.run("dpkg --purge gantry").assert_matches("guests keep running");
    lab2.run("dpkg --install /srv/shared/gantry_*.deb; systemctl enable --now gantry");

    lab1.run(HAND_BACK);
    lab2.run("dpkg --purge gantry; test ! -e /var/lib/gantry").assert_lacks("guests");
    assert_writes_under_ganeti(lab2, "web1");
}
