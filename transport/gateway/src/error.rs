//! The gateway's public error type.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// An error while starting the gateway or changing one of its files.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// An option or argument is invalid.
    #[error("{0}")]
    Input(String),
    /// A file cannot be read or written.
    #[error("cannot use {}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// An address is in use or does not belong to this machine.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The cluster does not respond.
    #[error("cannot query the cluster")]
    Cluster(#[from] gantry_client::ClientError),
    /// The client for the OIDC provider or the trace collector cannot use its CA file.
    #[error("cannot set up the HTTP client")]
    HttpClient(#[source] gantry_http::RequestError),
    /// The system refused to create a thread.
    #[error("cannot start the thread that exports traces")]
    TraceThread(#[source] std::io::Error),
    /// A service has panicked.
    #[error("one of its services has ended unexpectedly")]
    ServiceEnded,
}

impl GatewayError {
    pub(crate) fn file(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        |source| Self::File { path: path.to_owned(), source }
    }
}
