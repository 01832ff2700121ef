//! Ganeti's own QA suite. `tests/lab/qa` connects it to a cluster.

use gantry_lab::{Hardware, boot, form_cluster, repository};

#[expect(clippy::disallowed_methods, reason = "it takes longer than a command of a scenario may")]
fn run_suite(script: &str, arguments: &[String]) {
    let script = repository().join("tests/lab/qa").join(script);
    let status = std::process::Command::new(script).args(arguments).status().expect("it starts");
    assert!(status.success(), "the results are not the expected ones");
}

#[test]
#[ignore = "needs the lab"]
fn only_the_known_differences_fail() {
    let program = std::env::var("GANTRY_LAB_PROGRAM").expect("run this with `cargo xtask lab`");
    run_suite("in-namespaces", &[program]);
}

#[test]
#[ignore = "needs the lab"]
fn the_tests_of_drbd_pass_on_real_drbd() {
    let machines = boot::<3>(Hardware::Plain);
    for machine in &machines {
        machine.create_volume_group();
        machine.run(
            "for noun in cluster node instance job; do ln -s $(which gantry) /bin/gnt-$noun; done",
        );
    }
    // The guests have no OS that would react to the power button.
    form_cluster(
        &machines,
        "--enabled-disk-templates drbd,plain -H kvm:acpi=false,kvm_flag=disabled",
    );
    machines[0].run("setsid -f gantry gateway run --ssconf /var/lib/ganeti >/var/log/gateway 2>&1");
    run_suite("on-drbd", &machines.each_ref().map(|machine| machine.launcher()));
}
