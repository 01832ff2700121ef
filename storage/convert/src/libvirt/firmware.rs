//! Turns a domain's UEFI variables and TPM state into the disks on which an instance keeps them.

use gantry_model::config::FirmwareDisk;

use super::{DomainError, DomainFiles};
use crate::element::Element;
use crate::firmware::{self, ContentError, TPM_HEADER_BYTES, TPM_SIGNATURE};
use crate::machine::{Disk, Machine};

pub(super) fn has_uefi(domain: Element<'_>) -> bool {
    let os = domain.child("os");
    os.attribute("firmware") == Some("efi")
        || os.child("loader").attribute("type") == Some("pflash")
}

pub(super) fn read(
    domain: Element<'_>,
    files: &DomainFiles<'_>,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let os = domain.child("os");
    // The cluster's default must not replace the guest's own boot loader.
    machine.set_kvm("kernel_path", "");
    if os.child("kernel").exists() {
        machine
            .report
            .lose("kernel", "The host's kernel is left out; -H kvm:kernel_path names one");
    }
    if has_uefi(domain) {
        read_uefi(domain, files, machine)?;
    } else {
        machine.set_kvm("firmware", "bios");
    }
    if domain.child("devices").child("tpm").exists() {
        read_tpm(domain, files, machine)?;
    }
    Ok(())
}

fn read_uefi(
    domain: Element<'_>,
    files: &DomainFiles<'_>,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    let os = domain.child("os");
    let default = format!("/var/lib/libvirt/qemu/nvram/{}_VARS.fd", domain.text("name"));
    let path = os.child("nvram").child("source").attribute("file").unwrap_or(os.text("nvram"));
    let path = if path.is_empty() { &default } else { path };

    // Older versions of libvirt do not record their choice. On q35, they prefer secure boot.
    let feature = os.child("firmware").find("feature", "name", Some("secure-boot"));
    let is_q35 = os.child("type").attribute("machine").is_some_and(|model| model.contains("q35"));
    let is_secure = match os.child("loader").attribute("secure").or(feature.attribute("enabled")) {
        Some(choice) => choice == "yes",
        None => is_q35 && os.text("loader").is_empty(),
    };
    machine.set_kvm("firmware", if is_secure { "uefi-secure" } else { "uefi" });

    let reason =
        match files.read_state(path)?.map(|bytes| firmware::adapt(FirmwareDisk::Variables, &bytes))
        {
            Some(Ok(variables)) => {
                add_disk(FirmwareDisk::Variables, variables, machine);
                return Ok(());
            }
            Some(Err(error @ ContentError::Truncated)) => {
                return Err(DomainError::File(format!("{path:?}: {error}")));
            }
            Some(Err(ContentError::Unknown)) => "is not a raw store of OVMF",
            None => "was not found",
        };
    machine.report.lose(
        "UEFI variables",
        format!("UEFI's boot entries and keys are new, because {path:?} {reason}"),
    );
    Ok(())
}

fn read_tpm(
    domain: Element<'_>,
    files: &DomainFiles<'_>,
    machine: &mut Machine,
) -> Result<(), DomainError> {
    machine.set_kvm("tpm", "True");
    if domain.child("devices").child("tpm").attribute("model") == Some("tpm-crb") {
        machine.report.change("TPM", "The TPM's interface changes from CRB to TIS");
    }
    let backend = domain.child("devices").child("tpm").child("backend");
    let default = format!("/var/lib/libvirt/swtpm/{}/tpm2", domain.text("uuid"));
    let directory =
        backend.find("source", "type", Some("dir")).attribute("path").unwrap_or(&default);
    let path = format!("{directory}/tpm2-00.permall");
    let is_readable = backend.attribute("type") == Some("emulator")
        && backend.attribute("version") != Some("1.2")
        && !backend.child("encryption").exists();

    let change = if !is_readable {
        "The TPM is new, because the old one is not an unencrypted, emulated TPM 2.0".to_owned()
    } else if let Some(state) = files.read_state(&path)? {
        add_disk(FirmwareDisk::Tpm, wrap_tpm_state(&state), machine);
        "The TPM keeps its keys, but measures other firmware".to_owned()
    } else {
        format!("The TPM is new, because {path:?} was not found")
    };
    machine.report.change("TPM", format!("{change}; encrypted disks may need their recovery keys"));
    Ok(())
}

/// libvirt gives swtpm a directory with a file per state. An instance has them all on one disk.
fn wrap_tpm_state(permanent: &[u8]) -> Vec<u8> {
    let length = u32::try_from(permanent.len()).expect("a state is smaller than its disk");
    let mut bytes = [TPM_SIGNATURE, &TPM_HEADER_BYTES.to_le_bytes()].concat();
    let offset = u32::from(TPM_HEADER_BYTES);
    let capacity = length.next_power_of_two();
    bytes.extend([offset, length, capacity].map(u32::to_le_bytes).concat());
    bytes.resize(TPM_HEADER_BYTES.into(), 0);
    bytes.extend(permanent);
    bytes
}

fn add_disk(kind: FirmwareDisk, content: Vec<u8>, machine: &mut Machine) {
    machine.disks.push(Disk { content, ..firmware::disk(kind) });
}
