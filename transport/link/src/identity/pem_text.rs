//! PEM encoding of keys and certificates.

use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

const CERTIFICATE_LABEL: &str = "CERTIFICATE";
const PRIVATE_KEY_LABEL: &str = "PRIVATE KEY";

/// An error from [`PemText::parse`].
#[derive(Debug, thiserror::Error)]
pub(super) enum PemError {
    #[error("not PEM")]
    NotPem,
    #[error("more than one private key")]
    SeveralKeys,
    #[error("unexpected block {tag:?}")]
    UnexpectedBlock { tag: String },
}

/// The contents of a PEM file: certificates and at most one private key.
#[derive(Default)]
pub(super) struct PemText {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) key: Option<PrivatePkcs8KeyDer<'static>>,
}

impl PemText {
    /// Parses all blocks. Blocks other than certificates and one private key are errors.
    pub(super) fn parse(text: &str) -> Result<Self, PemError> {
        let mut parsed = Self::default();
        for block in pem::parse_many(text).map_err(|_| PemError::NotPem)? {
            match (block.tag(), &parsed.key) {
                (CERTIFICATE_LABEL, _) => parsed.certificates.push(block.into_contents().into()),
                (PRIVATE_KEY_LABEL, None) => parsed.key = Some(block.into_contents().into()),
                (PRIVATE_KEY_LABEL, Some(_)) => return Err(PemError::SeveralKeys),
                (tag, _) => return Err(PemError::UnexpectedBlock { tag: tag.to_owned() }),
            }
        }
        Ok(parsed)
    }

    /// Encodes the certificates and then the key, the order that most tools expect.
    pub(super) fn to_text(&self) -> String {
        let mut blocks: Vec<pem::Pem> = self
            .certificates
            .iter()
            .map(|der| pem::Pem::new(CERTIFICATE_LABEL, der.as_ref()))
            .collect();
        if let Some(key) = &self.key {
            blocks.push(pem::Pem::new(PRIVATE_KEY_LABEL, key.secret_pkcs8_der()));
        }
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        pem::encode_many_config(&blocks, config)
    }
}
