//! The parameters of `kvm`.

use gantry_lab::{Hardware, ParameterTable, Sandbox, boot, form_cluster};

const CREATE_FILES: &str = r#". "$REPO/tests/lab/environment"
cp "$REPO"/hv/guest/{tiny,busy}.img "$dir/vmlinux" .
truncate -s 1440K tiny.img busy.img one.iso two.iso floppy.img
echo secret | tee password >initrd
printf '%s\n' /usr/bin/qemu-system-{x86_64,i386} >a/guest-programs
mkdir pages"#;

const CREATE_CERTIFICATES: &str = "mkdir x509; cd x509
openssl req -x509 -noenc -subj /CN=ca -keyout ca-key.pem -out ca-cert.pem
openssl req -x509 -noenc -subj /CN=server -keyout server-key.pem -out server-cert.pem \
  -CA ca-cert.pem -CAkey ca-key.pem -addext basicConstraints=CA:false";

const TINY_GUEST: &str = "-t file --image $PWD/tiny.img -B memory=64,vcpus=2";

fn cluster_with_guest(options: &str) -> Sandbox {
    let lab = Sandbox::create();
    let monitor = r"-qmp unix:/run/lab/monitor\,server=on\,wait=off";
    lab.init_cluster(&format!(
        "--user-shutdown yes -H 'kvm:kvm_flag=disabled,kvm_extra={monitor}'"
    ));
    lab.run(CREATE_FILES);
    lab.run("gantry cluster watcher pause 1h");
    lab.run(&format!("gantry instance add --no-start -n a -s 2M {options} web1"));
    lab
}

fn table(lab: &Sandbox) -> ParameterTable<'_> {
    ParameterTable { node: lab, hypervisor: "kvm", functions: include_str!("../../probes/kvm") }
}

#[test]
#[ignore = "needs the lab"]
fn devices() {
    let lab = cluster_with_guest(TINY_GUEST);
    let table = table(&lab);
    table.check_groups(include_str!("kvm.txt"));

    // `smoke::kvm` shows the other value.
    lab.run("gantry instance startup web1");
    let probe = "monitor info kvm";
    table.check_row("kvm_flag=disabled", probe, "KVM, if it works", &table.probe(probe));
}

#[test]
#[ignore = "needs the lab"]
fn displays() {
    let lab = cluster_with_guest(TINY_GUEST);
    lab.run(CREATE_CERTIFICATES);
    table(&lab).check_groups(include_str!("kvm_display.txt"));
}

#[test]
#[ignore = "needs the lab"]
fn firmware() {
    let lab = cluster_with_guest(TINY_GUEST);
    for name in ["efivars", "tpmstate"] {
        lab.run(&format!("gantry instance modify --disk add:size=4M,name={name} web1"));
    }
    table(&lab).check_groups(
        "firmware=uefi : devices cfi.pflash01
         tpm=true : monitor info tpm | grep -m 1 model",
    );

    // Debian's store has only the certificates of 2011.
    lab.run("dd if=/usr/share/OVMF/OVMF_VARS_4M.ms.fd conv=notrunc of=$(grep -rlaF _FVH local)");
    table(&lab).check_groups(
        "with firmware=uefi-secure
         enroll_certificates=true : grep -raohF 'Windows UEFI CA 2023' /run/lab/local | head -n 1",
    );
}

#[test]
#[ignore = "needs the lab"]
fn migration() {
    // This guest writes so fast that its migration never finishes.
    let lab = cluster_with_guest("-t sharedfile --image $PWD/busy.img -B memory=32");
    lab.add_node("b", "127.0.0.2:1811");
    lab.run("gantry cluster modify -H kvm:migration_bandwidth=4");
    let table = table(&lab);
    table.check_groups(
        "migration_caps=xbzrle : migrating migrate_capabilities xbzrle
         migration_downtime=10 : migrating migrate_parameters downtime-limit",
    );
    lab.run("gantry instance startup web1");
    table.check_cluster_row("migration_bandwidth=2", "migrating migrate_parameters max-bandwidth");
    table.check_cluster_row("migration_mode=non-live", "migrating status");
    table.check_refused("migration_port=9000");
}

/// This needs a machine, because the host may lack `/dev/vhost-net`.
#[test]
#[ignore = "needs the lab"]
fn vhost_net() {
    let machines = boot(Hardware::Plain);
    let [lab] = &machines;
    lab.run("modprobe vhost_net");
    form_cluster(&machines, "--enabled-disk-templates file -H kvm:kvm_flag=disabled");
    lab.run("gantry instance add -s 1M --no-install --no-start web1");
    ParameterTable { node: lab, hypervisor: "kvm", functions: "" }.check_groups(
        "vhost_net=false : \
         ls -l /proc/$(cat /var/lib/gantry/run/kvm/*/pid)/fd | grep -om 1 vhost-net",
    );
}
