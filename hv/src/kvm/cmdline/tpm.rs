//! The TPM device of a guest, which QEMU connects to swtpm.

use std::path::{Path, PathBuf};

use gantry_host::{Command, accounts};
use gantry_model::params::KvmParams;

use super::{escape_commas, invalid};
use crate::error::HvError;
use crate::kvm::run_dir::RunDir;

/// The path of the TPM emulator.
pub(crate) const SWTPM: &str = "/usr/bin/swtpm";

/// Returns the path of swtpm's control socket, which QEMU connects to.
fn control_socket(dir: &RunDir) -> PathBuf {
    dir.tpm_dir().join("c")
}

pub(crate) fn check_installed(params: &KvmParams) -> Result<(), HvError> {
    if !params.tpm {
        return Ok(());
    }
    if accounts::own_uid() != 0 {
        return Err(invalid("tpm", "true", "false, because the daemon does not run as root"));
    }
    if !Path::new(SWTPM).exists() {
        return Err(HvError::ProgramMissing { program: SWTPM.into(), package: "swtpm" });
    }
    Ok(())
}

/// Adds the TPM device, if the guest has one.
pub(crate) fn with_tpm(command: Command, params: &KvmParams, dir: &RunDir) -> Command {
    if !params.tpm {
        return command;
    }
    let socket =
        format!("socket,id=tpm0,path={}", escape_commas(&control_socket(dir).to_string_lossy()));
    let device = ["-tpmdev", "emulator,id=tpm,chardev=tpm0", "-device", "tpm-tis,tpmdev=tpm"];
    command.args(["-chardev", &socket]).args(device)
}
