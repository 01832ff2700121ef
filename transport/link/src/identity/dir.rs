//! On-disk storage for keys and certificates.
//!
//! The directory has mode 0700, or 0711 if other users need to reach a socket in it. Each file has
//! mode 0600 and is replaced atomically, so after a crash a reader finds either the old or the new
//! version. A key shares its file with its certificate, so the two always match. All calls block on
//! disk I/O; async callers use a blocking pool.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use gantry_wire::{ErrorChain, Role, hex};

use super::token::from_hex;
use super::{CertificateAuthority, ClusterKey, ClusterUuid, Credentials, IdentityError, Trust};

const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
const GROUP_AND_OTHERS: u32 = 0o077;
/// The permission bits that the directory must not have. Other users may traverse it to reach the
/// daemon's socket, because each file is protected by its own mode.
const DIR_FORBIDDEN_BITS: u32 = 0o066;

const AUTHORITY_FILE: &str = "authority.pem";
const CLUSTER_KEY_FILE: &str = "cluster.key";
const TRUST_FILE: &str = "trust.pem";
const ENDPOINT_KEYS_FILE: &str = "endpoint.keys";
const TEMPORARY_SUFFIX: &str = ".new";

const RESET_KEY_BYTES: usize = 64;
const CONNECTION_ID_KEY_BYTES: usize = 8;

/// QUIC's stateless reset key and connection ID key. Peers detect a restart immediately only if
/// both keys are unchanged, and otherwise wait for a timeout. Both are therefore stored on disk.
#[derive(Clone, PartialEq, Eq)]
pub struct EndpointKeys {
    pub(crate) reset: [u8; RESET_KEY_BYTES],
    pub(crate) connection_id: [u8; CONNECTION_ID_KEY_BYTES],
}

impl EndpointKeys {
    /// Generates both keys from the operating system's random source.
    ///
    /// # Errors
    /// [`IdentityError::Randomness`] if the random source fails.
    pub fn generate() -> Result<Self, IdentityError> {
        let source = crate::crypto_provider().secure_random;
        let mut keys =
            Self { reset: [0; RESET_KEY_BYTES], connection_id: [0; CONNECTION_ID_KEY_BYTES] };
        for key in [keys.reset.as_mut_slice(), keys.connection_id.as_mut_slice()] {
            source.fill(key).map_err(|_| IdentityError::Randomness)?;
        }
        Ok(keys)
    }

    fn to_text(&self) -> String {
        format!("reset {}\nconnection-id {}\n", hex(&self.reset), hex(&self.connection_id))
    }

    fn from_text(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let reset = from_hex(lines.next()?.strip_prefix("reset ")?)?;
        let connection_id = from_hex(lines.next()?.strip_prefix("connection-id ")?)?;
        let keys =
            Self { reset: reset.try_into().ok()?, connection_id: connection_id.try_into().ok()? };
        lines.next().is_none().then_some(keys)
    }
}

impl std::fmt::Debug for EndpointKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EndpointKeys(private)")
    }
}

/// An error in the content of a key file.
#[derive(Debug, thiserror::Error)]
enum KeyFileError {
    #[error("not lines of a generation and a key")]
    NotClusterKeys,
    #[error("there is no key in it")]
    Empty,
    #[error("not two keys")]
    NotEndpointKeys,
}

fn damaged_file_error(path: &Path, error: &dyn Error) -> IdentityError {
    IdentityError::Damaged { path: path.to_owned(), reason: ErrorChain(error).to_string() }
}

fn parse_cluster_keys(text: &str) -> Result<BTreeMap<u64, ClusterKey>, KeyFileError> {
    text.lines()
        .map(|line| parse_cluster_key_line(line).ok_or(KeyFileError::NotClusterKeys))
        .collect()
}

/// A directory that stores keys and certificates.
#[derive(Clone, Debug)]
pub struct IdentityDir(PathBuf);

impl IdentityDir {
    /// Opens the directory, and creates it if it does not exist.
    ///
    /// # Errors
    /// [`IdentityError::File`] if it cannot be created, [`IdentityError::InsecurePermissions`] if
    /// other users can read or write it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, IdentityError> {
        let path = path.into();
        let fail = |action, source| IdentityError::File { action, path: path.clone(), source };
        DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE)
            .create(&path)
            .map_err(|source| fail("create", source))?;
        let metadata = std::fs::metadata(&path).map_err(|source| fail("examine", source))?;
        check_permissions(&path, &metadata)?;
        Ok(Self(path))
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Stores credentials in the file for their role. Nodes and master candidates use the same
    /// file, because a node has only one of these roles.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be written.
    pub fn save_credentials(&self, credentials: &Credentials) -> Result<(), IdentityError> {
        self.write(credentials_file(credentials.name().role), &credentials.to_pem())
    }

    /// Loads the credentials for `role`, if there are any.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be read, [`IdentityError::Damaged`] if it is
    /// invalid, [`IdentityError::InsecurePermissions`] if other users can access it.
    pub fn load_credentials(&self, role: Role) -> Result<Option<Credentials>, IdentityError> {
        let file = credentials_file(role);
        self.load(file, Credentials::from_pem)
    }

    /// Stores the trusted CA certificates.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be written.
    pub fn save_trust(&self, trust: &Trust) -> Result<(), IdentityError> {
        self.write(TRUST_FILE, &trust.to_pem())
    }

    /// Loads the trusted CA certificates, if there are any.
    ///
    /// # Errors
    /// As for [`Self::load_credentials`]. A file from another cluster counts as damaged.
    pub fn load_trust(&self, cluster: ClusterUuid) -> Result<Option<Trust>, IdentityError> {
        self.load(TRUST_FILE, |text| Trust::from_pem(cluster, text))
    }

    /// Stores the CA with its private key.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be written.
    pub fn save_authority(&self, authority: &CertificateAuthority) -> Result<(), IdentityError> {
        self.write(AUTHORITY_FILE, &authority.to_pem())
    }

    /// Loads the CA, if there is one.
    ///
    /// # Errors
    /// As for [`Self::load_credentials`]. A file from another cluster counts as damaged.
    pub fn load_authority(
        &self,
        cluster: ClusterUuid,
    ) -> Result<Option<CertificateAuthority>, IdentityError> {
        self.load(AUTHORITY_FILE, |text| CertificateAuthority::from_pem(cluster, text))
    }

    /// Removes the CA, for a node that is no longer a master candidate.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be removed.
    pub fn remove_authority(&self) -> Result<(), IdentityError> {
        self.remove(AUTHORITY_FILE).and_then(|()| self.sync())
    }

    /// Stores this master candidate's cluster keys, by generation.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be written.
    pub fn save_cluster_keys(&self, keys: &BTreeMap<u64, ClusterKey>) -> Result<(), IdentityError> {
        let line = |(generation, key): (&u64, &ClusterKey)| {
            format!("generation {generation} {}\n", key.to_hex())
        };
        self.write(CLUSTER_KEY_FILE, &keys.iter().map(line).collect::<String>())
    }

    /// Imports the cluster keys from a copy of their file.
    ///
    /// # Errors
    /// [`IdentityError::Damaged`] if the copy is empty or invalid, [`IdentityError::File`] if
    /// reading or writing fails.
    pub fn import_cluster_keys(&self, copy: &Path) -> Result<(), IdentityError> {
        let text = std::fs::read_to_string(copy).map_err(|source| IdentityError::File {
            action: "read",
            path: copy.to_owned(),
            source,
        })?;
        let keys = parse_cluster_keys(&text).map_err(|error| damaged_file_error(copy, &error))?;
        if keys.is_empty() {
            return Err(damaged_file_error(copy, &KeyFileError::Empty));
        }
        self.save_cluster_keys(&keys)
    }

    /// Loads the cluster keys. The map is empty if the file does not exist.
    ///
    /// # Errors
    /// As for [`Self::load_credentials`].
    pub fn load_cluster_keys(&self) -> Result<BTreeMap<u64, ClusterKey>, IdentityError> {
        let keys = self.load(CLUSTER_KEY_FILE, parse_cluster_keys)?;
        Ok(keys.unwrap_or_default())
    }

    /// Loads the endpoint keys. The first call generates and stores them.
    ///
    /// # Errors
    /// As for [`Self::load_credentials`] and [`EndpointKeys::generate`], and
    /// [`IdentityError::File`] if the file cannot be written.
    pub fn load_or_create_endpoint_keys(&self) -> Result<EndpointKeys, IdentityError> {
        let stored = self.load(ENDPOINT_KEYS_FILE, |text| {
            EndpointKeys::from_text(text).ok_or(KeyFileError::NotEndpointKeys)
        })?;
        if let Some(keys) = stored {
            return Ok(keys);
        }
        let keys = EndpointKeys::generate()?;
        self.write(ENDPOINT_KEYS_FILE, &keys.to_text())?;
        Ok(keys)
    }

    fn load<T, E: Error>(
        &self,
        file: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, IdentityError> {
        let path = self.0.join(file);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(source) if source.kind() == ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::File { action: "read", path, source }),
        };
        let metadata = std::fs::metadata(&path).map_err(|source| IdentityError::File {
            action: "examine",
            path: path.clone(),
            source,
        })?;
        check_permissions(&path, &metadata)?;
        parse(&text).map(Some).map_err(|error| damaged_file_error(&path, &error))
    }

    fn write(&self, file: &str, text: &str) -> Result<(), IdentityError> {
        let path = self.0.join(file);
        let temporary = self.0.join(format!("{file}{TEMPORARY_SUFFIX}"));
        let fail = |action, source| IdentityError::File { action, path: path.clone(), source };
        // A leftover from a crash may have other permissions, and `mode` only affects new files.
        match std::fs::remove_file(&temporary) {
            Ok(()) => {}
            Err(source) if source.kind() == ErrorKind::NotFound => {}
            Err(source) => return Err(fail("clear the way for", source)),
        }
        let mut out = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(&temporary)
            .map_err(|source| fail("create", source))?;
        out.write_all(text.as_bytes()).map_err(|source| fail("write", source))?;
        out.sync_all().map_err(|source| fail("flush", source))?;
        std::fs::rename(&temporary, &path).map_err(|source| fail("replace", source))?;
        self.sync()
    }

    /// Removes all keys, so that a node that has left the cluster can no longer authenticate as a
    /// member. Idempotent.
    ///
    /// # Errors
    /// [`IdentityError::File`] if a file cannot be removed.
    pub fn destroy_keys(&self) -> Result<(), IdentityError> {
        let credentials =
            [Role::Node, Role::Admin, Role::Reader, Role::Console].map(credentials_file);
        let others = [AUTHORITY_FILE, CLUSTER_KEY_FILE, ENDPOINT_KEYS_FILE];
        for file in credentials.into_iter().chain(others) {
            self.remove(file)?;
        }
        self.sync()
    }

    /// Removes the certificate and key for `role`, if they exist.
    ///
    /// # Errors
    /// [`IdentityError::File`] if the file cannot be removed.
    pub fn remove_credentials(&self, role: Role) -> Result<(), IdentityError> {
        self.remove(credentials_file(role)).and_then(|()| self.sync())
    }

    fn remove(&self, file: &str) -> Result<(), IdentityError> {
        let path = self.0.join(file);
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(IdentityError::File { action: "remove", path, source })
            }
            _ => Ok(()),
        }
    }

    /// Makes a rename or removal durable.
    fn sync(&self) -> Result<(), IdentityError> {
        File::open(&self.0).and_then(|dir| dir.sync_all()).map_err(|source| IdentityError::File {
            action: "flush",
            path: self.0.clone(),
            source,
        })
    }
}

fn parse_cluster_key_line(line: &str) -> Option<(u64, ClusterKey)> {
    let (generation, key) = line.strip_prefix("generation ")?.split_once(' ')?;
    Some((generation.parse().ok()?, ClusterKey::parse_hex(key)?))
}

fn credentials_file(role: Role) -> &'static str {
    match role {
        Role::Node | Role::Candidate | Role::RenewalOnly => "node.pem",
        Role::Admin => "admin.pem",
        Role::Reader => "reader.pem",
        Role::Console => "console.pem",
        Role::Joiner => "joiner.pem",
    }
}

fn check_permissions(path: &Path, metadata: &std::fs::Metadata) -> Result<(), IdentityError> {
    let mode = metadata.permissions().mode() & 0o7777;
    let forbidden = if metadata.is_dir() { DIR_FORBIDDEN_BITS } else { GROUP_AND_OTHERS };
    if mode & forbidden == 0 {
        return Ok(());
    }
    let wanted = if metadata.is_dir() { 0o700 } else { 0o600 };
    Err(IdentityError::InsecurePermissions { path: path.to_owned(), mode, wanted })
}
