//! The parameters of `lxc` and `chroot`.

use gantry_lab::ParameterTable;

use crate::containers::{ADD, PROBES, cluster};

#[test]
#[ignore = "needs the lab"]
fn lxc() {
    let lab = cluster();
    lab.run(&format!("{ADD} --image /srv/root.img --no-start"));
    let table = ParameterTable { node: &lab, hypervisor: "lxc", functions: PROBES };
    table.check_groups(
        "cpu_mask=1 : box 'grep Cpus_allowed_list /proc/1/status'
         devices=c *:* rwm : box 'mknod /dev/m c 1 11 && echo made'
         drop_capabilities=sys_boot : box 'mount -t tmpfs tmp /run && echo mounted'
         extra_config=lxc.environment = A=b : box 'grep -ao A=b /proc/1/environ'
         num_ttys=2 : box 'echo /dev/tty?'",
    );

    let start = "gantry instance startup web1 -H 'extra_config=lxc.hook.pre-start = sleep 3; :'";
    let stop = "gantry instance shutdown --timeout 0 web1";
    lab.run(&format!("{start}; {stop}"));
    // LXC enables all controllers of the node anyway, so only a missing one has an effect.
    for (setting, probe, error) in [
        ("startup_timeout=1", "a start that takes 3 s", "startup_timeout|within"),
        ("extra_cgroups=nosuch", "a start on a node without that controller", "nosuch"),
    ] {
        lab.assert_fails(&format!("{start},{setting}"), error);
        lab.run(stop);
        table.check_row(setting, probe, "starts", "fails");
    }
}

#[test]
#[ignore = "needs the lab"]
fn chroot() {
    let lab = cluster();
    lab.run(&format!("{ADD} --image /srv/root.img -H chroot --no-start"));
    ParameterTable { node: &lab, hypervisor: "chroot", functions: "" }.check_groups(
        r#"init_script=/other : cat /proc/$(pgrep -f "^sleep 100000")/root/calls | tail -n 1"#,
    );
}
