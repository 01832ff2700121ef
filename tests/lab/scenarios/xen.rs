//! PV, PVH and HVM guests on real Xen, as `docs/xen.md` describes them.
//!
//! covers: S81 S82 S83 H67 H68 H70 H71 H72 H75 H76 H78 H79 H80 H81 H84 H85 H86 H88 H89 H90 H91 H94
//! covers: H95 H97 H98 H99 H100 H101 H102 H103 H104 H105 H106 H136 H181 H182 H183 H184 H186 H187
//! covers: H188 H189 X209

mod guests;
mod migration;

use gantry_lab::{Hardware, Machine, ParameterTable, boot, form_cluster};

pub(crate) const ADD_LINUX: &str = "gantry instance add -s 4M --no-install web1";
pub(crate) const ADD_HVM: &str = "gantry instance add -s 4M --image /srv/hvm.img web1";
pub(crate) const ADD_WITH_OWN_KERNEL: &str = "gantry instance add -s 64M --image /srv/own.img web1";

/// Moves processor 1 into the pool `second`.
pub(crate) const CREATE_CPU_POOL: &str = r#"xl vcpu-pin 0 all 0
xl cpupool-cpu-remove Pool-0 1
xl cpupool-create 'name="second"' 'sched="credit"' 'cpus="1"'"#;

/// The options of `cluster init`. Emulated processors cannot emulate the time stamp counter.
pub(crate) const HVPARAMS: &str = "-H xen-hvm:tsc_mode=native \
    -H 'xen-pvm:tsc_mode=native,kernel_path=/srv/vmlinux,initrd_path=/srv/initrd,\
    kernel_args=quiet console=hvc0 cryptomgr.notests mitigations=off norandmaps'";

const STATUS: &str = "gantry instance list --no-headers --separator=: -o pnode,status web1";
const PING: &str = "busybox ping -c 1 -W 5 192.0.2.77";

const GRUB_CONFIG: &str = "set timeout=0
menuentry \"Linux\" {
linux /boot/vmlinux quiet console=hvc0 cryptomgr.notests own-kernel
initrd /boot/initrd
}";

const VIF_SCRIPT: &str = "#!/bin/sh
. /run/ganeti/xen-hypervisor/nic/web1/0
echo $1 $vif $INSTANCE $MODE >>/tmp/vif";

pub(crate) fn cluster<const N: usize>(hardware: Hardware) -> [Machine; N] {
    let machines = boot(hardware);
    machines.iter().for_each(Machine::create_volume_group);
    let backends = "--enabled-hypervisors xen-pvm,xen-hvm --enabled-disk-templates file,plain,drbd";
    form_cluster(&machines, &format!("{backends} {HVPARAMS}"));
    machines
}

pub(crate) fn table<'a>(node: &'a Machine, hypervisor: &'a str) -> ParameterTable<'a> {
    ParameterTable { node, hypervisor, functions: include_str!("../probes/xen") }
}

pub(crate) fn create_disk_with_kernel(lab: &Machine) {
    lab.run("mkdir -p /tmp/root/boot/grub; cp /srv/{vmlinux,initrd} /tmp/root/boot");
    lab.write("/tmp/root/boot/grub/grub.cfg", GRUB_CONFIG);
    lab.run("mke2fs -q -t ext2 -d /tmp/root /srv/own.img 64M; rm -r /tmp/root");
}

pub(crate) fn install_vif_script(lab: &Machine) {
    lab.write("/etc/xen/scripts/mine", VIF_SCRIPT);
    lab.run("chmod +x /etc/xen/scripts/mine");
}

#[track_caller]
pub(crate) fn wait_until_clean(lab: &Machine) {
    let leftovers = "xl list | tail -n +3 && losetup && \
                     ! pgrep -af 'xl ([c]reate|[m]igrate|[s]ave|[r]estore)'";
    lab.wait_for(&format!("{{ {leftovers}; }} | tee /dev/stderr | wc -l"), "^0$");
}

/// Waits until the Linux guest prints a new line that matches. The console of a guest that hangs
/// still has the old ones.
#[track_caller]
fn wait_for_new_line(lab: &Machine, pattern: &str) {
    let latest = "{ timeout 8 gantry instance console web1 || [ $? = 124 ]; } | \
                  grep -a boot= | tail -n 2 | sed -n '1s/\\r*$//p'";
    let old = lab.wait_for(latest, pattern);
    lab.wait_for(&format!("{latest} | grep -vF '{}'", old.text()), pattern);
}
