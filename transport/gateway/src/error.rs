//! Why the gateway cannot start, or a file of it cannot be changed.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Why the gateway cannot start, or a file of it cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// What was given cannot be right.
    #[error("{0}")]
    Input(String),
    /// A file cannot be read or written.
    #[error("cannot use {}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// An address is taken, or is not this machine's.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// The cluster does not answer.
    #[error("cannot query the cluster")]
    Cluster(#[from] gantry_client::ClientError),
    /// A service has panicked.
    #[error("one of its services has ended unexpectedly")]
    ServiceEnded,
}

impl GatewayError {
    pub(crate) fn file(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        |source| Self::File { path: path.to_owned(), source }
    }
}
