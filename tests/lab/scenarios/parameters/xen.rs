//! The parameters of `xen-pvm` and `xen-hvm`. `xen::migration` checks `migration_mode`.

use gantry_lab::{Hardware, ParameterTable};

use crate::xen::{
    ADD_HVM, ADD_LINUX, ADD_WITH_OWN_KERNEL, CREATE_CPU_POOL, cluster, create_disk_with_kernel,
    install_vif_script, table,
};

/// The SMBus controller, which dom0 does not need.
const PCI_DEVICE: &str = "00:1f.3";

fn check_cpu_pool(table: &ParameterTable<'_>) {
    table.node.run(CREATE_CPU_POOL);
    table.check_groups(r#"cpu_pool=second : xl list -c web1 | awk "END { print \$NF }""#);
}

/// Checks the row of a value that the lab's Xen refuses.
fn check_failed_start(table: &ParameterTable<'_>, setting: &str, probe: &str, error: &str) {
    let start = format!("gantry instance startup -H vnc_bind_address=127.0.0.1,{setting} web1");
    table.node.assert_fails(&start, error);
    table.check_row(setting, probe, "starts", error);
}

#[test]
#[ignore = "needs the lab"]
fn pv() {
    let [lab] = cluster(Hardware::XenForPvh);
    install_vif_script(&lab);
    create_disk_with_kernel(&lab);
    lab.run("cp /srv/{vmlinux,linux2}; cp /srv/{initrd,initrd2}; gantry cluster watcher pause 1h");
    lab.run(&format!("{ADD_WITH_OWN_KERNEL} -B memory=128 --no-start"));
    let table = table(&lab, "xen-pvm");
    table.check_refused("migration_port=9000");
    table.check_refused("soundhw=ac97");
    table.check_groups(include_str!("xen_pvm.txt"));
    check_cpu_pool(&table);
}

#[test]
#[ignore = "needs the lab"]
fn pci_passthrough() {
    let [lab] = cluster(Hardware::XenWithIommu);
    lab.run(&format!("xl pci-assignable-add {PCI_DEVICE}; {ADD_LINUX} -B memory=128"));
    table(&lab, "xen-pvm")
        .check_groups(&format!("pci_pass={PCI_DEVICE} : xl pci-list web1 | grep -o 0000:.*"));
    lab.run("xl pci-assignable-list").assert_matches(PCI_DEVICE);
}

#[test]
#[ignore = "needs the lab"]
fn hvm() {
    let [lab] = cluster(Hardware::XenForHvm);
    install_vif_script(&lab);
    lab.run(&format!("gantry cluster watcher pause 1h; {ADD_HVM} -H xen-hvm --no-start"));
    let table = table(&lab, "xen-hvm");
    table.check_refused("migration_port=9000");

    lab.run("echo secret >/srv/password");
    check_failed_start(
        &table,
        "vnc_password_file=/srv/password",
        "gnt-instance startup",
        "not support DES algorithm",
    );
    // No emulated machine has both HVM and an IOMMU.
    check_failed_start(
        &table,
        &format!("pci_pass={PCI_DEVICE}"),
        "gnt-instance startup, on a node without an IOMMU",
        "passthrough not supported on this platform",
    );

    table.check_groups(include_str!("xen_hvm.txt"));
    check_cpu_pool(&table);
}
