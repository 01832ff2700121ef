//! The CAs that a client trusts.

use std::io;
use std::path::{Path, PathBuf};

use reqwest::Certificate;

/// The CA bundles of Debian and Red Hat.
const SYSTEM_BUNDLES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// Which server certificates a client accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// Certificates signed by a CA in the file that `SSL_CERT_FILE` names, or else in the system's
    /// bundle. On a system without a bundle, only plain HTTP works.
    #[default]
    System,
    /// Certificates signed by a CA in this PEM file.
    CaFile(PathBuf),
    /// Certificates signed by a CA in this PEM text.
    CaPem(String),
    /// Any certificate. Anyone on the network path can read and change the traffic.
    AnyCertificate,
}

/// The CAs are unusable.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The file cannot be read.
    #[error("cannot read the CA file {}", .path.display())]
    Unreadable {
        /// The CA file.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The text of [`Trust::CaPem`] is not a list of PEM certificates.
    #[error("the CAs are not valid PEM certificates")]
    InvalidPem,
    /// The file is not a list of PEM certificates.
    #[error("the CA file {} contains no valid PEM certificates", .path.display())]
    NoCertificates {
        /// The CA file.
        path: PathBuf,
    },
}

impl Trust {
    pub(crate) fn load_certificates(&self) -> Result<Vec<Certificate>, TrustError> {
        let file = match self {
            Self::System => find_system_bundle(),
            Self::CaFile(path) => Some(path.clone()),
            Self::CaPem(text) => {
                return parse_bundle(text.as_bytes()).ok_or(TrustError::InvalidPem);
            }
            Self::AnyCertificate => None,
        };
        match file {
            Some(path) => read_bundle(&path),
            None => Ok(Vec::new()),
        }
    }
}

fn find_system_bundle() -> Option<PathBuf> {
    match std::env::var_os("SSL_CERT_FILE") {
        Some(path) if !path.is_empty() => Some(path.into()),
        _ => SYSTEM_BUNDLES.into_iter().map(PathBuf::from).find(|path| path.exists()),
    }
}

fn read_bundle(path: &Path) -> Result<Vec<Certificate>, TrustError> {
    let pem = std::fs::read(path)
        .map_err(|source| TrustError::Unreadable { path: path.to_owned(), source })?;
    parse_bundle(&pem).ok_or_else(|| TrustError::NoCertificates { path: path.to_owned() })
}

fn parse_bundle(pem: &[u8]) -> Option<Vec<Certificate>> {
    Certificate::from_pem_bundle(pem).ok().filter(|certificates| !certificates.is_empty())
}
