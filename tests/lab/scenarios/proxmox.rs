//! A Debian guest is installed by a QEMU with Proxmox's layout of devices. After an import it must
//! boot from its own UEFI entry, and find the same interface names, disk links and TPM.

use gantry_lab::{Sandbox, Shell};

const WWN: &str = "0x5000000000000001";
const UUID: &str = "0a1b2c3d-0000-4000-8000-000000000100";

/// The ESP has no loader at the default path, so only the guest's own entry can boot it.
const BUILD_SYSTEM_DISK: &str = r#"
cp -a --reflink=auto "$root" root; install "$REPO/tests/lab/guest-init/proxmox" root/probe
truncate -s 1G system.raw; printf 'label: gpt\n,96M,U\n,,L\n' | sfdisk -q system.raw
mformat -i system.raw@@1M -T 196608 -F
mcopy -i system.raw@@1M root/boot/vmlinuz-* ::linux
mcopy -i system.raw@@1M root/boot/initrd.img-* ::initrd
mkfs.ext4 -q -F -E offset=$((97 << 20)) -d root system.raw 900M
qemu-img convert -f raw -O qcow2 system.raw pve/vm-100-disk-0.qcow2
cp root/boot/vmlinuz-* vmlinuz; cp root/boot/initrd.img-* initrd; rm -r root system.raw
truncate -s 8M pve/vm-100-disk-1
for name in ssh qm pvesm pvesh kvm perl; do ln -s "$REPO/tests/lab/proxmox-host" pve/$name; done"#;

const Q35_BRIDGES: &str = "-device i82801b11-bridge,id=dmi,bus=pcie.0,addr=1e
    -device pci-bridge,id=pci.0,bus=dmi,addr=1,chassis_nr=1
    -device pci-bridge,id=pci.1,bus=dmi,addr=2,chassis_nr=2
    -device pci-bridge,id=pci.2,bus=dmi,addr=3,chassis_nr=3
    -device pci-bridge,id=pci.3,bus=dmi,addr=4,chassis_nr=4
    -device pcie-root-port,bus=pcie.0,addr=1c.0,port=1,chassis=1,multifunction=on
    -device pcie-root-port,bus=pcie.0,addr=1c.1,port=2,chassis=2,multifunction=on
    -device pcie-root-port,bus=pcie.0,addr=1c.2,port=3,chassis=3,multifunction=on
    -device pcie-root-port,bus=pcie.0,addr=1c.3,port=4,chassis=4,multifunction=on
    -global driver=cfi.pflash01,property=secure,value=on";

struct Guest<'a> {
    /// Its settings, apart from those that all guests have.
    config: &'a str,
    /// QEMU's options for these settings. The disks are the drives `system` and `data`.
    options: &'a str,
    /// The files of the firmware's code and variables.
    firmware: [&'a str; 2],
    /// The links to the two disks, below `/dev/disk`.
    links: [&'a str; 2],
    /// What its report must have besides those links.
    expected: &'a str,
}

/// Installs the guest, and returns its report.
fn install(lab: &Sandbox, guest: &Guest<'_>) -> String {
    let packages = "udev linux-image-amd64 efibootmgr tpm2-tools libtss2-tcti-device0";
    let root = Shell::host().run(&format!("tests/lab/debian {packages}"));
    lab.run(&format!("mkdir pve; root='{}'; {BUILD_SYSTEM_DISK}", root.text()));
    let [code, variables] = guest.firmware.map(|file| format!("/usr/share/OVMF/{file}.fd"));
    let [system, data] = guest.links.map(|link| format!("/dev/disk/{link}"));
    let options = guest.options.replace('\n', " ");
    lab.run(&format!(
        "cp {variables} pve/vm-100-disk-2
        swtpm socket --tpm2 --tpmstate backend-uri=file://$PWD/pve/vm-100-disk-3 --terminate \
          --ctrl type=unixio,path=$PWD/tpm --daemon
        qemu-system-x86_64 -accel tcg -cpu qemu64 -m 512 -nodefaults -display none -uuid {UUID} \
          -serial file:install.log -kernel vmlinuz -initrd initrd -append \
          'root={system}-part2 report={data} init=/probe console=ttyS0 quiet no_timer_check \
           cryptomgr.notests install=1' \
          -drive if=pflash,format=raw,readonly=on,file={code} \
          -drive if=pflash,format=raw,file=pve/vm-100-disk-2 \
          -chardev socket,id=tpm,path=tpm -tpmdev emulator,id=tpm,chardev=tpm \
          -device tpm-tis,tpmdev=tpm -drive if=none,id=system,file=pve/vm-100-disk-0.qcow2 \
          -drive if=none,id=data,format=raw,file=pve/vm-100-disk-1 {options}"
    ));
    let report = lab.run("tr -d '\\0' <pve/vm-100-disk-1");
    report.assert_matches("^tpm kept$");
    report.assert_matches(guest.expected);
    lab.run("truncate -s 0 pve/vm-100-disk-1; truncate -s 8M pve/vm-100-disk-1");
    report.text().to_owned()
}

fn check(guest: &Guest<'_>) {
    let lab = Sandbox::create();
    let before = install(&lab, guest);
    lab.write(
        "pve/100.conf",
        &format!(
            "bios: ovmf\ncpu: qemu64\nmemory: 512\nname: web1\nostype: l26\nsmbios1: uuid={UUID}\n\
             tpmstate0: lvm:vm-100-disk-3,size=4M,version=v2.0\n{}",
            guest.config
        ),
    );
    lab.init_cluster("-H kvm:kvm_flag=disabled");
    lab.run(
        "GANTRY_DIALECT=gantry gantry import --ssh $PWD/pve/ssh pve:100 --bridge vmbr0=xen-br0 \
         --start --yes",
    );
    let read_report = "find shared -type f -size 8M -exec cat {} + | tr -d '\\0'";
    lab.wait_for(read_report, "^end$").assert_is(&before);
}

#[test]
#[ignore = "needs the lab"]
fn the_defaults_of_q35_are_the_same_machine() {
    check(&Guest {
        config: "boot: order=scsi0;net0
            efidisk0: lvm:vm-100-disk-2,efitype=4m,size=4M
            machine: q35
            meta: creation-qemu=9.2.0
            net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
            net1: e1000e=BC:24:11:00:00:02,bridge=vmbr0
            scsi0: local:100/vm-100-disk-0.qcow2,size=1G,ssd=1
            scsi1: lvm:vm-100-disk-1,serial=archive,size=8M,wwn=0x5000000000000001
            scsihw: virtio-scsi-single",
        options: &format!(
            "-machine q35 {Q35_BRIDGES}
            -device virtio-net-pci,mac=BC:24:11:00:00:01,bus=pci.0,addr=0x12
            -device e1000e,mac=BC:24:11:00:00:02,bus=pci.0,addr=0x13
            -device virtio-scsi-pci,id=s0,bus=pci.3,addr=1
            -device virtio-scsi-pci,id=s1,bus=pci.3,addr=2
            -device scsi-hd,bus=s0.0,drive=system,device_id=drive-scsi0,rotation_rate=1
            -device scsi-hd,bus=s1.0,scsi-id=0,lun=1,drive=data,serial=archive,wwn={WWN}"
        ),
        firmware: ["OVMF_CODE_4M.secboot", "OVMF_VARS_4M"],
        links: ["by-id/scsi-0QEMU_QEMU_HARDDISK_drive-scsi0", "by-id/wwn-0x5000000000000001"],
        expected: "^nic enp6s18 ",
    });
}

#[test]
#[ignore = "needs the lab"]
fn an_old_q35_is_the_same_machine() {
    check(&Guest {
        config: "bootdisk: scsi2
            efidisk0: lvm:vm-100-disk-2,efitype=4m,size=4M
            ide1: lvm:vm-100-disk-1,size=8M
            machine: q35
            net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
            scsi2: local:100/vm-100-disk-0.qcow2,size=1G
            scsihw: virtio-scsi-pci",
        options: &format!(
            "-machine q35 {Q35_BRIDGES} -global ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off
            -device virtio-net-pci,mac=BC:24:11:00:00:01,bus=pci.0,addr=0x12
            -device virtio-scsi-pci,id=s0,bus=pci.0,addr=5
            -device scsi-hd,bus=s0.0,scsi-id=0,lun=2,drive=system,device_id=drive-scsi2
            -device ide-hd,bus=ide.2,unit=0,drive=data"
        ),
        firmware: ["OVMF_CODE_4M.secboot", "OVMF_VARS_4M"],
        links: ["by-id/scsi-0QEMU_QEMU_HARDDISK_drive-scsi2", "by-id/ata-QEMU_HARDDISK_QM00005"],
        expected: "^nic ens18 ",
    });
}

#[test]
#[ignore = "needs the lab"]
fn an_i440fx_with_the_small_firmware_is_the_same_machine() {
    check(&Guest {
        config: "boot: order=sata1
            efidisk0: lvm:vm-100-disk-2,size=128K
            net0: vmxnet3=BC:24:11:00:00:01,bridge=vmbr0
            net6: virtio=BC:24:11:00:00:02,bridge=vmbr0
            sata1: local:100/vm-100-disk-0.qcow2,size=1G
            virtio1: lvm:vm-100-disk-1,size=8M",
        options: "-machine pc
            -device pci-bridge,id=pci.1,chassis_nr=1,bus=pci.0,addr=0x1e
            -device pci-bridge,id=pci.2,chassis_nr=2,bus=pci.0,addr=0x1f
            -device vmxnet3,mac=BC:24:11:00:00:01,bus=pci.0,addr=0x12
            -device virtio-net-pci,mac=BC:24:11:00:00:02,bus=pci.1,addr=1
            -device virtio-blk-pci,drive=data,bus=pci.0,addr=0xb
            -device ahci,id=ahci0,multifunction=on,bus=pci.0,addr=7
            -device ide-hd,bus=ahci0.1,drive=system",
        firmware: ["OVMF_CODE", "OVMF_VARS"],
        links: ["by-id/ata-QEMU_HARDDISK_QM00007", "by-path/pci-0000:00:0b.0"],
        expected: "^nic ens18 ",
    });
}
