//! Finds the daemon's address and the client's credentials in a state directory.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_link::identity::{Credentials, IdentityDir, IdentityError, Trust};
use gantry_wire::Role;

use crate::{CONNECT_TIMEOUT, ClientError};

/// The file in which the daemon records its address, as one line of the form `host:port`.
pub const ENDPOINT_FILE: &str = "endpoint";

/// The file with an administrator's credentials.
pub const ADMIN_FILE: &str = "admin.pem";

/// The file with read-only credentials.
const READER_FILE: &str = "reader.pem";

/// The file with read-only credentials that also give access to serial consoles.
const CONSOLE_FILE: &str = "console.pem";

/// Maximum length of the endpoint, which is only a host name and a port.
const ENDPOINT_BYTES_MAX: usize = 512;

/// The settings for a connection over the network.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Addresses of one node, tried in turn.
    pub addrs: Vec<SocketAddr>,
    /// The client's certificate and key.
    pub credentials: Credentials,
    /// The certificate authorities that the client trusts.
    pub trust: Trust,
    /// The directory that holds the credentials. They are reloaded when the connection is lost,
    /// because the daemon renews them and closes connections that use the old ones.
    pub state_dir: Option<PathBuf>,
    /// How long the first hello may take.
    pub connect_timeout: Duration,
}

impl ClientConfig {
    /// Reads the daemon's address and the most privileged credentials from a state directory.
    /// `endpoint` overrides the address, so that any node of the cluster can be used.
    ///
    /// # Errors
    /// [`ClientError::NotACluster`] if there are no credentials, [`ClientError::NoEndpoint`] if the
    /// daemon has never run, and [`ClientError::BadAddress`] if the address is invalid.
    pub async fn discover(state_dir: &Path, endpoint: Option<&str>) -> Result<Self, ClientError> {
        let (credentials, trust) = read_credentials(state_dir)?;
        let addrs = match endpoint {
            Some(text) => resolve(text).await?,
            None => resolve(&read_endpoint(state_dir)?).await?,
        };
        let state_dir = Some(state_dir.to_owned());
        let connect_timeout = CONNECT_TIMEOUT;
        Ok(Self { addrs, credentials, trust, state_dir, connect_timeout })
    }
}

/// Rewrites a connection error as "the daemon is not running" if `state_dir` belongs to a node.
/// Most nodes have no client credentials, but are still in a cluster while their daemon is down.
pub(crate) fn explain_missing_daemon(error: ClientError, state_dir: &Path) -> ClientError {
    let is_node = read_endpoint(state_dir).is_ok() || state_dir.join("node.json").exists();
    match error {
        ClientError::NotACluster { .. }
        | ClientError::NoEndpoint { .. }
        | ClientError::NoDaemon { .. }
            if is_node =>
        {
            let address =
                read_endpoint(state_dir).unwrap_or_else(|_| state_dir.display().to_string());
            ClientError::NoDaemon { address, reason: "the daemon is not running".to_owned() }
        }
        _ => error,
    }
}

pub(crate) fn read_credentials(state_dir: &Path) -> Result<(Credentials, Trust), ClientError> {
    let not_a_cluster = || ClientError::NotACluster {
        state_dir: state_dir.to_owned(),
        missing: ADMIN_FILE.to_owned(),
    };
    // Check first, because opening an identity directory would create it.
    let mut has_credentials = false;
    for file in [ADMIN_FILE, CONSOLE_FILE, READER_FILE] {
        has_credentials |= file_exists(&state_dir.join(file))?;
    }
    if !has_credentials {
        return Err(not_a_cluster());
    }
    let to_client_error = |source| match source {
        IdentityError::File { path, source, .. }
            if source.kind() == ErrorKind::PermissionDenied =>
        {
            ClientError::File { path, source }
        }
        source => ClientError::Credentials { state_dir: state_dir.to_owned(), source },
    };
    let dir = IdentityDir::open(state_dir).map_err(to_client_error)?;
    let mut found = None;
    for role in [Role::Admin, Role::Console, Role::Reader] {
        if found.is_none() {
            found = dir.load_credentials(role).map_err(to_client_error)?;
        }
    }
    let credentials = found.ok_or_else(not_a_cluster)?;
    let stored = dir.load_trust(credentials.name().cluster).map_err(to_client_error)?;
    let trust = stored.unwrap_or_else(|| Trust::from_credentials(&credentials));
    Ok((credentials, trust))
}

fn file_exists(path: &Path) -> Result<bool, ClientError> {
    match std::fs::metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(false)
        }
        Err(source) => Err(ClientError::File { path: path.to_owned(), source }),
    }
}

fn read_endpoint(state_dir: &Path) -> Result<String, ClientError> {
    let path = state_dir.join(ENDPOINT_FILE);
    let text = std::fs::read_to_string(&path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => ClientError::NoEndpoint {
            state_dir: state_dir.to_owned(),
            missing: ENDPOINT_FILE.to_owned(),
        },
        _ => ClientError::File { path: path.clone(), source },
    })?;
    let line = text.trim();
    if line.len() > ENDPOINT_BYTES_MAX || line.contains(char::is_whitespace) {
        return Err(ClientError::BadAddress {
            text: line.chars().take(80).collect(),
            reason: format!("{} should hold one host:port", path.display()),
        });
    }
    Ok(line.to_owned())
}

pub(crate) async fn resolve(text: &str) -> Result<Vec<SocketAddr>, ClientError> {
    if let Ok(addr) = text.parse() {
        return Ok(vec![addr]);
    }
    let bad_address = |reason: String| ClientError::BadAddress { text: text.to_owned(), reason };
    if !text.contains(':') {
        return Err(bad_address("the port is missing, as in HOST:PORT".to_owned()));
    }
    let found = tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::lookup_host(text))
        .await
        .map_err(|_| bad_address("its name was not resolved in time".to_owned()))?;
    let addrs: Vec<SocketAddr> = found.map_err(|error| bad_address(error.to_string()))?.collect();
    if addrs.is_empty() {
        Err(bad_address("its name has no address".to_owned()))
    } else {
        Ok(addrs)
    }
}
