//! The client's cached copy of the cluster's revocation list.
//!
//! A node that was removed or demoted still has a master candidate's certificate, and a client has
//! no access to the log. So the client stores the master's latest revocation list in a file beside
//! its own certificate. The file may be deleted; the next candidate certificate is then trusted.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use gantry_link::identity::{ClusterUuid, IdentityError};
use gantry_model::config::trust::RevocationList;
use gantry_wire::ErrorChain;

const FILE: &str = "revocations";

/// Maximum size of the file. The cluster keeps 1,000 revocations of about 60 bytes each, so a valid
/// list fits, and an unrelated large file is not read into memory.
const BYTES_MAX: u64 = 1024 * 1024;

/// Loads the cached list of `cluster`. The list is empty if the file does not exist.
pub(crate) fn load(
    state_dir: &Path,
    cluster: ClusterUuid,
) -> Result<RevocationList, IdentityError> {
    let path = state_dir.join(FILE);
    let file_error = |source| IdentityError::File { action: "read", path: path.clone(), source };
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(RevocationList::default()),
        Err(error) => return Err(file_error(error)),
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes).map_err(file_error)?;
    match gantry_wire::decode::<(ClusterUuid, RevocationList)>(&bytes) {
        Ok((stored_cluster, revocations)) if stored_cluster == cluster => Ok(revocations),
        // The directory was used in another cluster before.
        Ok(_) => Ok(RevocationList::default()),
        Err(error) => {
            let reason = ErrorChain(&error).to_string();
            Err(IdentityError::Damaged { path, reason })
        }
    }
}

/// Replaces the file atomically, because other commands may save it at the same time.
pub(crate) fn save(
    state_dir: &Path,
    cluster: ClusterUuid,
    revocations: &RevocationList,
) -> Result<(), IdentityError> {
    let path = state_dir.join(FILE);
    let temp_path = state_dir.join(format!("{FILE}.{}", std::process::id()));
    let file_error = |source| IdentityError::File { action: "replace", path: path.clone(), source };
    let bytes = gantry_wire::encode(&(cluster, revocations))
        .map_err(|error| file_error(std::io::Error::other(error)))?;
    let written = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temp_path)
        .and_then(|mut file| file.write_all(&bytes).and_then(|()| file.sync_all()))
        .and_then(|()| std::fs::rename(&temp_path, &path));
    written.map_err(|source| {
        drop(std::fs::remove_file(&temp_path));
        file_error(source)
    })
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::{HolderUuid, Revision};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_cached_list_only_applies_to_its_own_cluster() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let [ours, other] = [1, 2].map(|id| ClusterUuid(Uuid::from_u128(id)));
        assert_eq!(load(dir.path(), ours).expect("no file"), RevocationList::default());
        let mut revocations = RevocationList::default();
        revocations.revoked.insert(HolderUuid(Uuid::from_u128(7)), Revision(9));
        save(dir.path(), ours, &revocations).expect("saved");
        assert_eq!(load(dir.path(), ours).expect("read"), revocations);
        assert_eq!(load(dir.path(), other).expect("read"), RevocationList::default());
        std::fs::write(dir.path().join(FILE), b"?").expect("written");
        assert!(matches!(load(dir.path(), ours), Err(IdentityError::Damaged { .. })));
    }
}
