//! A scenario for three voters that are far apart.

use gantry_lab::Machine;

/// The number changes whenever a master takes over, even if it is the same node.
const TERM_COMMAND: &str = "gantry cluster info --json | grep '\"master_term\"'";

/// Delays each packet to another machine by 50 ms, and drops one in a hundred.
fn impair_network(machine: &Machine) {
    machine.run("modprobe sch_netem");
    for cable in ["eth1", "eth2"] {
        machine.run(&format!("tc qdisc replace dev {cable} root netem delay 50ms loss 1%"));
    }
}

#[test]
#[ignore = "needs the lab"]
fn the_master_stays_during_jobs_and_a_migration_with_delay_and_loss() {
    let machines = crate::drbd::cluster::<3>();
    let [lab1, lab2, _] = &machines;
    lab1.add_guest("-t drbd -n lab1:lab2 -s 8M");
    lab1.wait_for_guest_boot(1);
    lab1.run("gantry cluster modify --candidate-pool-size 3");
    lab1.wait_for("gantry cluster info", "^Voting nodes: lab1.*lab2.*lab3");
    let term = lab1.run(TERM_COMMAND);

    machines.iter().for_each(impair_network);
    // A round trip takes at least 100 ms.
    lab1.run("busybox ping -c 3 192.0.2.2").assert_matches(r"min/avg/max = \d{3}");
    for machine in &machines {
        machine.run("for _ in 1 2 3; do gantry debug delay -n lab2 -n lab3 0.1; done");
    }
    lab1.run("gantry instance migrate -f web1");
    lab2.run("gantry instance list --no-headers --separator=: -o pnode,status web1")
        .assert_is("lab2.example:running");
    let report = lab1.try_run("gantry cluster verify --live --error-codes");
    report.assert_matches("Verifying node status");
    report.assert_lacks(":ENODENET:|:ENODERPC:");

    lab1.run("tc -s qdisc show").assert_matches("dropped [1-9]");
    lab1.run(TERM_COMMAND).assert_is(term.text());
}
