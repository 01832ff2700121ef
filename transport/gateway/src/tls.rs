//! The certificates of the remote API. Each file holds a key and its whole chain.
//!
//! A client that asks for a name in `acme.pem` gets that certificate. All others get `rapi.pem`, so
//! those that have pinned it and connect by another name or an address keep working.

use std::io;
use std::path::Path;
use std::sync::Arc;

use gantry_client::ATTEMPT_TIMEOUT;
use gantry_model::config::Cluster;
use gantry_model::messages::{QueryThisNode, local_path};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;
use x509_parser::extensions::GeneralName;

use crate::GatewayError;
use crate::files::{self, WatchedFile};

const FILE: &str = "rapi.pem";

/// How long a self-signed certificate is valid, as in Ganeti. Clients pin such a certificate, so a
/// shorter validity breaks them more often.
const VALID_YEARS: i32 = 5;

#[derive(Clone)]
struct Certificate {
    key: Arc<CertifiedKey>,
    names: Vec<String>,
}

/// Each handshake checks the files, so a new certificate needs no restart.
struct Certificates {
    own: WatchedFile<Result<Certificate, String>>,
    acme: WatchedFile<Option<Certificate>>,
}

/// Loads the certificates, and creates a self-signed one if there is no `rapi.pem`.
pub(crate) async fn open(gateway: &crate::Gateway) -> Result<TlsAcceptor, GatewayError> {
    let path = gateway.options.directory.join(FILE);
    if !path.exists() {
        // This fails for a gateway that uses --endpoint and so does not run on a node.
        let node = gateway.client.ask(&local_path(), &QueryThisNode {}, ATTEMPT_TIMEOUT).await;
        let node = node.ok().and_then(Result::ok).map(|(_, name)| name.to_string());
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        let names = Vec::from_iter(host.into_iter().chain(node));
        let pem = new_certificate(&gateway.client.query_cluster().await?.cluster, names)?;
        files::replace(&path, pem.as_bytes(), 0o600).map_err(GatewayError::file(&path))?;
        tracing::info!(path = %path.display(), "created a self-signed certificate");
    }
    let certificates = Certificates {
        own: WatchedFile::new(path),
        acme: WatchedFile::new(gateway.options.directory.join(crate::acme::FILE)),
    };
    Result::clone(&certificates.own()).map_err(GatewayError::Input)?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(gantry_http::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certificates));
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config).into())
}

impl Certificates {
    /// If a changed file is invalid, the previous certificate stays in use.
    fn own(&self) -> Arc<Result<Certificate, String>> {
        self.own.get(|path, pem, previous| {
            read_certificate(path, pem).or_else(|text| {
                previous.inspect(|_| tracing::error!("{text}")).cloned().unwrap_or(Err(text))
            })
        })
    }

    fn acme(&self) -> Arc<Option<Certificate>> {
        self.acme.get(|path, pem, _| match pem {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            pem => read_certificate(path, pem).inspect_err(|text| tracing::error!("{text}")).ok(),
        })
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let (Some(wanted), Some(acme)) = (hello.server_name(), &*self.acme())
            && acme.names.iter().any(|name| name.eq_ignore_ascii_case(wanted))
        {
            return Some(Arc::clone(&acme.key));
        }
        Result::as_ref(&self.own()).ok().map(|own| Arc::clone(&own.key))
    }
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

fn read_certificate(path: &Path, pem: io::Result<Vec<u8>>) -> Result<Certificate, String> {
    let parsed = pem.map_err(Into::into).and_then(|pem| parse_certificate(&pem));
    parsed
        .map_err(|error| format!("{} must have a key and its certificate: {error}", path.display()))
}

fn parse_certificate(pem: &[u8]) -> Result<Certificate, Box<dyn std::error::Error>> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>()?;
    let provider = gantry_http::crypto_provider();
    let key = provider.key_provider.load_private_key(PrivateKeyDer::from_pem_slice(pem)?)?;
    // rustls would compare the keys too, but cannot parse the X.509 version 1 that Ganeti writes.
    let (_, certificate) =
        x509_parser::parse_x509_certificate(chain.first().ok_or("no certificate found")?)?;
    if key.public_key().as_deref() != Some(certificate.public_key().raw) {
        return Err("the key does not belong to the first certificate".into());
    }
    let mut names = Vec::new();
    if let Some(extension) = certificate.subject_alternative_name()? {
        for name in &extension.value.general_names {
            if let GeneralName::DNSName(name) = name {
                names.push((*name).to_owned());
            }
        }
    }
    Ok(Certificate { key: Arc::new(CertifiedKey::new(chain, key)), names })
}

/// Checks that a gateway can use `pem` as its `rapi.pem`.
///
/// # Errors
/// [`GatewayError::Input`] if the certificate or its key is missing or unusable.
pub fn check_certificate(pem: &[u8]) -> Result<(), GatewayError> {
    let hint = "it needs a certificate with its unencrypted key, which must be ECDSA, Ed25519, or \
                 RSA with at least 2048 bits";
    parse_certificate(pem)
        .map(drop)
        .map_err(|error| GatewayError::Input(format!("{hint} ({error})")))
}

/// Creates a key and a self-signed certificate in PEM for the cluster, loopback and `hosts`.
///
/// # Errors
/// [`GatewayError::Input`] if a name is not valid in a certificate.
pub fn new_certificate(cluster: &Cluster, hosts: Vec<String>) -> Result<String, GatewayError> {
    let to_error = |error| GatewayError::Input(format!("cannot create a certificate: {error}"));
    generate_self_signed(cluster, hosts).map_err(to_error)
}

fn generate_self_signed(cluster: &Cluster, hosts: Vec<String>) -> Result<String, rcgen::Error> {
    let mut names = vec![cluster.name.to_string(), "localhost".into(), "127.0.0.1".into()];
    names.extend(cluster.settings.master_ip.map(|ip| ip.to_string()));
    names.extend(hosts);
    names.retain(|name| name.is_ascii() && !name.is_empty());
    let mut params = rcgen::CertificateParams::new(names)?;
    params.distinguished_name.push(rcgen::DnType::CommonName, cluster.name.as_str());
    let today = jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now());
    let year = i32::from(today.year());
    let month = today.month().unsigned_abs();
    params.not_before = rcgen::date_time_ymd(year - 1, month, 1);
    params.not_after = rcgen::date_time_ymd(year + VALID_YEARS, month, 1);
    let key = rcgen::KeyPair::generate()?;
    Ok(key.serialize_pem() + &params.self_signed(&key)?.pem())
}
