//! The seed CD for cloud-init's NoCloud data source.
//!
//! The image is rebuilt at each start and is identical on every node, so it needs no storage and
//! does not block a migration. The files are JSON, which cloud-init reads as a subset of YAML.

use std::io::{self, Cursor, Write};

use fatfs::{FileSystem, FormatVolumeOptions, FsOptions};
use gantry_host::Command;
use gantry_model::config::GuestSpec;
use gantry_model::config::cloud_init::{CLOUD_INIT_BYTES_MAX, CloudInit};
use gantry_model::config::machine::Controller;
use serde_json::json;

use super::cloud_init_network::network_config;
use super::host_key::HostKey;
use super::machine::controller_address;
use super::{LaunchPlan, escape_commas};

/// The size of the image. It is fixed, because a migration cannot change it, and it allows for JSON
/// escaping one byte as six.
const SEED_BYTES: usize = 8 * CLOUD_INIT_BYTES_MAX;

/// The sector size of a CD.
const SECTOR_BYTES: u16 = 2048;

/// Adds the seed drive on its own SCSI controller. Cloud kernels lack IDE drivers, and a virtio
/// disk would change the names of the other disks.
pub(crate) fn with_seed(command: Command, plan: &LaunchPlan<'_>) -> Command {
    if plan.spec.cloud_init.is_none() {
        return command;
    }
    let file = escape_commas(&plan.dir.seed_file().to_string_lossy());
    let address = controller_address(plan.spec, Controller::Seed);
    command
        .arg("-drive")
        .arg(format!("if=none,id=seed,media=cdrom,readonly=on,format=raw,file={file}"))
        .args(["-device", &format!("virtio-scsi-pci,id=seed-bus,num_queues=1{address}")])
        .args(["-device", "scsi-cd,bus=seed-bus.0,drive=seed"])
}

/// Returns the name and content of each file. Gantry's own settings are vendor data, so that the
/// user data can override them.
fn seed_files(spec: &GuestSpec, cloud_init: &CloudInit) -> [(&'static str, String); 4] {
    let meta = json!({
        "instance-id": spec.machine.identity.effective_cloud_init_id(spec.instance),
        "local-hostname": spec.name,
        "public-keys": cloud_init.ssh_keys,
    });
    let mut vendor = json!({ "manage_etc_hosts": "localhost" });
    // Otherwise cloud-init ignores a changed address, as the instance id stays the same.
    vendor["updates"] = json!({ "network": { "when": ["boot"] } });
    if let Some(user) = &cloud_init.user {
        vendor["user"] = json!({ "name": user });
    }
    if let Some(key) = HostKey::derive(spec) {
        vendor["ssh_keys"] =
            json!({ "ed25519_private": key.private_file(), "ed25519_public": key.public_line() });
    }
    [
        ("meta-data", meta.to_string()),
        ("network-config", network_config(spec, &cloud_init.dns).to_string()),
        ("vendor-data", format!("#cloud-config\n{vendor}\n")),
        ("user-data", cloud_init.user_data.clone()),
    ]
}

/// Builds the image of the seed CD.
pub(crate) fn build_seed_image(spec: &GuestSpec, cloud_init: &CloudInit) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; SEED_BYTES];
    let options = FormatVolumeOptions::new().bytes_per_sector(SECTOR_BYTES);
    let options = options.bytes_per_cluster(SECTOR_BYTES.into()).volume_label(*b"CIDATA     ");
    fatfs::format_volume(Cursor::new(&mut bytes[..]), options)?;
    let volume = FileSystem::new(Cursor::new(&mut bytes[..]), FsOptions::new())?;
    for (name, text) in seed_files(spec, cloud_init) {
        volume.root_dir().create_file(name)?.write_all(text.as_bytes())?;
    }
    volume.unmount()?;
    Ok(bytes)
}
