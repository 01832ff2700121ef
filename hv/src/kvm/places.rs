//! Files and directories of the node that the parameters of a guest name.

use std::path::Path;

use gantry_host::ImagePaths;
use gantry_model::params::{KvmParams, is_url};

use crate::error::HvError;
use crate::kvm::command_line::invalid;
use crate::kvm::run_dir::io_error;

/// Where QEMU has its layouts of keyboards, if it comes from a distribution.
const KEYMAPS: &str = "/usr/share/qemu/keymaps";

/// What QEMU reads from the directory of a display's certificates.
const CERTIFICATES: [&str; 3] = ["ca-cert.pem", "server-cert.pem", "server-key.pem"];

/// That they are there, and can be used for what they are named.
pub(super) fn check_places(params: &KvmParams, images: &ImagePaths) -> Result<(), HvError> {
    let files = [
        ("kernel_path", &params.kernel_path),
        ("initrd_path", &params.initrd_path),
        ("cdrom_image_path", &params.cdrom_image_path),
        ("cdrom2_image_path", &params.cdrom2_image_path),
        ("floppy_image_path", &params.floppy_image_path),
        ("vnc_password_file", &params.vnc_password_file),
        ("spice_password_file", &params.spice_password_file),
    ];
    for (field, path) in files.into_iter().filter(|(_, path)| !path.is_empty() && !is_url(path)) {
        // Where CDs come from may be a device, too.
        if !Path::new(path).exists() || is_dir(path) {
            return Err(invalid(field, path, "a file on this node"));
        }
        // Who may open a file of passwords is a matter of that file.
        if !field.ends_with("_password_file") {
            let allowed = images.check(Path::new(path));
            allowed.map_err(|accepted| invalid(field, path, &accepted))?;
        }
    }
    let mut directories = vec![
        ("mem_path", params.mem_path.as_str()),
        ("vnc_x509_path", params.vnc_x509_path.as_str()),
    ];
    let binds =
        [("vnc_bind_address", &*params.vnc_bind_address), ("spice_bind", &params.spice_bind)];
    directories.extend(binds.into_iter().filter(|(_, bind)| bind.starts_with('/')));
    for (field, path) in directories {
        if !path.is_empty() && !is_dir(path) {
            return Err(invalid(field, path, "a directory on this node"));
        }
    }
    let is_missing = |node: &u16| !is_dir(&format!("/sys/devices/system/node/node{node}"));
    if let Some(node) = params.host_nodes().into_iter().flatten().find(is_missing) {
        return Err(invalid("numa_nodes", node, "a NUMA node of this machine; see `lscpu`"));
    }
    super::firmware::check_installed(params)?;
    super::tpm::check_installed(params)?;
    check_display(params)
}

fn check_display(params: &KvmParams) -> Result<(), HvError> {
    display_password(params)?;
    let (field, certificates, uses_tls) = match params.spice_bind.is_empty() {
        true if params.vnc_bind_address.is_empty() => return Ok(()),
        true => ("vnc_x509_path", &params.vnc_x509_path, params.vnc_tls),
        false => ("spice_x509_path", &params.spice_x509_path, params.spice_use_tls),
    };
    let is_missing = |file: &&&str| !Path::new(certificates).join(file).is_file();
    if uses_tls
        && !certificates.is_empty()
        && let Some(missing) = CERTIFICATES.iter().find(is_missing)
    {
        let accepted =
            format!("a directory with {}, but {missing} is missing", CERTIFICATES.join(", "));
        return Err(invalid(field, certificates, &accepted));
    }
    if !params.keymap.is_empty()
        && is_dir(KEYMAPS)
        && !Path::new(KEYMAPS).join(&params.keymap).is_file()
    {
        let accepted = format!("one of the layouts in {KEYMAPS}, such as de or en-us");
        return Err(invalid("keymap", &params.keymap, &accepted));
    }
    Ok(())
}

/// The password of the display: as in Ganeti, the first line of its file. An empty one would let in
/// everybody who sends an empty one.
pub(super) fn display_password(params: &KvmParams) -> Result<Option<String>, HvError> {
    let (field, file) = match params.spice_bind.is_empty() {
        true => ("vnc_password_file", &params.vnc_password_file),
        false => ("spice_password_file", &params.spice_password_file),
    };
    if file.is_empty() {
        return Ok(None);
    }
    let text = std::fs::read_to_string(file).map_err(io_error("read", Path::new(file)))?;
    match text.lines().next().filter(|line| !line.trim().is_empty()) {
        Some(password) => Ok(Some(password.to_owned())),
        None => {
            let accepted = "a file with a password in its first line, but this line is empty";
            Err(invalid(field, file, accepted))
        }
    }
}

fn is_dir(path: &str) -> bool {
    Path::new(path).is_dir()
}
