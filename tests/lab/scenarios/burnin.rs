//! `gantry cluster burnin` with each local disk template and each hypervisor.

use gantry_lab::{Hardware, boot, form_cluster};

use crate::xen;

const BURNIN: &str = "gantry cluster burnin --vcpu-count 1 --disk-size 8M --disk-growth 4M \
                      --shutdown-timeout 0 --rename other web1";

fn run_burnin<const N: usize>(template: &str, options: &str) {
    let machines = boot::<N>(Hardware::Plain);
    for machine in &machines {
        machine.create_volume_group();
        machine.run("lvcreate -q -T -L 128M xenvg/thin; modprobe -a loop veth");
    }
    form_cluster(
        &machines,
        "--enabled-disk-templates drbd,plain,thin,file --enabled-hypervisors kvm,lxc,chroot",
    );
    machines[0].run(&format!("{BURNIN} --mem-size 32 -t {template} {options}"));
}

fn run_on_xen(hardware: Hardware, options: &str) {
    let machines = xen::cluster::<2>(hardware);
    let master = &machines[0];
    master.run("gantry cluster modify -H xen-pvm:migration_mode=non-live");
    master.run("echo 192.0.2.77 web1 >>/etc/hosts");
    master.run(&format!("{BURNIN} -t drbd -O os-image=/srv/hvm.img {options}"));
    machines.iter().for_each(xen::wait_until_clean);
}

#[test]
#[ignore = "needs the lab"]
fn file() {
    run_burnin::<2>("file", "-O os-image=/srv/tiny.img");
}

#[test]
#[ignore = "needs the lab"]
fn plain() {
    run_burnin::<2>("plain", "-O os-image=/srv/tiny.img");
}

#[test]
#[ignore = "needs the lab"]
fn thin() {
    run_burnin::<2>("thin", "-O os-image=/srv/tiny.img");
}

#[test]
#[ignore = "needs the lab"]
fn drbd() {
    run_burnin::<3>("drbd", "-O os-image=/srv/tiny.img");
}

#[test]
#[ignore = "needs the lab"]
fn lxc() {
    run_burnin::<2>("plain", "-H lxc -O os-image=/srv/root.img");
}

#[test]
#[ignore = "needs the lab"]
fn chroot() {
    run_burnin::<2>("plain", "-H chroot -O os-image=/srv/root.img --no-nics");
}

#[test]
#[ignore = "needs the lab"]
fn xen_pvm() {
    run_on_xen(Hardware::Xen, "-H xen-pvm --mem-size 112 --http-check --net-timeout 5m");
}

#[test]
#[ignore = "needs the lab"]
fn xen_hvm() {
    run_on_xen(Hardware::XenForHvm, "-H xen-hvm --mem-size 32");
}
