//! UEFI and the TPM.

use super::{Guest, READ_CMDLINE, two_nodes};

#[test]
#[ignore = "needs the lab"]
fn uefi_variables_survive_moves_a_revert_and_a_failover() {
    let lab = two_nodes();
    let guest = Guest::boot(&lab, "firmware=uefi-secure", "-n a --no-nics");
    let variables = format!("first={} secure=1 devices: /dev/vda lo", guest.boot_id);
    guest.wait_for(&variables);
    guest.migrate("b", "");
    guest.modify("-t file");
    lab.run("gantry instance move -f --live -n a web1");
    guest.modify("-t sharedfile");
    guest.migrate("b", "");

    lab.run("gantry instance snapshot web1 before");
    lab.assert_fails("gantry instance modify -f --disk efivars:remove web1", "disk named efivars");
    lab.run("gantry instance shutdown --timeout 0 web1");
    lab.run("gantry instance revert-snapshot -f web1 before");
    lab.run("gantry instance failover -f -n a web1; gantry instance startup web1");
    guest.wait_for_reboot();
    guest.wait_for(&variables);
}

#[test]
#[ignore = "needs the lab"]
fn secure_boot_refuses_an_unsigned_loader() {
    let lab = two_nodes();
    lab.require_packages("ipxe mtools");
    lab.run("truncate -s 8M efi.img; mformat -i efi.img ::; mmd -i efi.img ::EFI ::EFI/BOOT");
    lab.run("mcopy -i efi.img /boot/ipxe.efi ::EFI/BOOT/BOOTX64.EFI");
    lab.run("gantry instance add -s 8M --image $PWD/efi.img -H kvm:firmware=uefi-secure web1");
    lab.wait_for_console("web1", "Access Denied");
}

#[test]
#[ignore = "needs the lab"]
fn a_tpm_keeps_its_state_through_a_migration_and_a_crash() {
    let lab = two_nodes();
    let guest = Guest::boot(&lab, "tpm=true", "-n a --no-nics");
    let resets = guest.number("resets");
    guest.wait_for("devices: /dev/vda lo");
    lab.run("ps -o uid:1= -C swtpm").assert_matches("^18[0-9]{8}$");
    lab.run(READ_CMDLINE).assert_matches(r"cpu qemu64,\+aes");
    let remove = "gantry instance modify -f -H tpm=false --disk tpmstate:remove web1";
    lab.assert_fails(remove, "hotplug is not possible");

    guest.migrate("b", "");
    assert_eq!(guest.number("resets"), resets);
    lab.assert_fails("gantry instance modify -f -t file web1", "state of a TPM");
    lab.run("gantry instance snapshot web1 now; gantry instance remove-snapshot -f web1 now");

    lab.run("kill -9 $(pgrep -x swtpm)");
    lab.assert_fails("gantry instance migrate -f -n a web1", "TPM has ended");
    lab.run("gantry cluster watcher pause 1h; kill -9 $(cat b/run/kvm/*/pid)");
    lab.run("gantry instance failover -f -n a web1");
    guest.wait_for(&format!("resets={} ", resets + 1));
    lab.run("stat -c %s shared/web1/*disk1").assert_is("4194304");
    let state = lab.run("basename shared/web1/*disk1");
    lab.remove_guest();
    lab.run("losetup").assert_lacks(state.text());
}
