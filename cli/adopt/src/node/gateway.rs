//! Gives the gateway the users and keys of Ganeti's remote API and of confd.

use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use gantry_framework::machine::tools::GATEWAY_DIRECTORY;
use gantry_host::fs::durable;
use nix::libc::{ELOOP, O_NOFOLLOW, O_NONBLOCK};

use crate::error::{AdoptError, failed_to};
use crate::ganeti::{DATA_DIR, write_like};

/// Ganeti's paths and the gateway's. The formats are the same.
fn paths() -> [(String, String); 3] {
    [("rapi/users", "users"), ("rapi.pem", "rapi.pem"), ("hmac.key", "hmac.key")].map(
        |(theirs, ours)| (format!("{DATA_DIR}/{theirs}"), format!("{GATEWAY_DIRECTORY}/{ours}")),
    )
}

/// Follows no link, because the directories belong to services that may not read what root can.
fn read(path: &str) -> Result<Option<Vec<u8>>, AdoptError> {
    let mut bytes = Vec::new();
    let file = File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path);
    match file.and_then(|mut file| file.read_to_end(&mut bytes)) {
        Ok(_) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(ELOOP) => {
            Err(AdoptError(format!("{path} is a symbolic link; replace it with a file")))
        }
        Err(error) => Err(failed_to(format!("read {path}"))(error)),
    }
}

/// Returns the gateway's files that a copy would overwrite.
pub(super) fn find_conflicts() -> Result<Vec<String>, AdoptError> {
    let mut conflicts = Vec::new();
    for (theirs, ours) in paths() {
        if let (Some(new), Some(old)) = (read(&theirs)?, read(&ours)?)
            && new != old
        {
            conflicts.push(ours);
        }
    }
    Ok(conflicts)
}

pub(super) fn copy_files() -> Result<(), AdoptError> {
    // systemd gives a new directory to the gateway's user when it starts the service.
    let created = DirBuilder::new().recursive(true).mode(0o700).create(GATEWAY_DIRECTORY);
    created.map_err(failed_to(format!("create {GATEWAY_DIRECTORY}")))?;
    for (theirs, ours) in paths() {
        if let Some(bytes) = read(&theirs)? {
            write_like(&ours, &bytes, GATEWAY_DIRECTORY)?;
        }
    }
    Ok(())
}

/// Removes the copies. Those that have changed stay, and the result warns about them.
pub(super) fn remove_files() -> Result<Option<String>, AdoptError> {
    let mut changed = Vec::new();
    for (theirs, ours) in paths() {
        match (read(&ours), read(&theirs)) {
            (Ok(None), _) => {}
            (Ok(copy), Ok(original)) if copy == original => {
                durable::remove(Path::new(&ours)).map_err(failed_to(format!("remove {ours}")))?;
            }
            _ => changed.push(format!("{theirs} lacks the changes in {ours}")),
        }
    }
    Ok((!changed.is_empty()).then(|| changed.join("; ")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_link_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("users");
        std::fs::write(dir.path().join("other"), "text").unwrap();
        std::os::unix::fs::symlink("other", &link).unwrap();
        assert!(super::read(link.to_str().unwrap()).unwrap_err().0.contains("symbolic link"));
    }
}
