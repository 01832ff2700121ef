//! Certificates for operators on other machines. The private key is generated locally and is never
//! sent.

use std::path::Path;

use gantry_link::identity::{ClusterUuid, IdentityDir, IdentityError, NodeKey, Trust};
use gantry_model::ids::HolderUuid;
use gantry_model::messages::{
    CertificateIssue, CertificateKind, CertificateRevoke, CertificateRow, QueryCertificates,
    cluster_path,
};
use gantry_wire::{Message as _, Role};
use uuid::Uuid;

use crate::{Client, ClientError, READ_TIMEOUT, revocations};

/// A certificate that was issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The owner's id, which the master logs next to the name.
    pub id: Uuid,
    /// The address of a node to connect to, as `host:port`.
    pub endpoint: String,
}

impl Client {
    /// Requests an operator certificate, and writes it to `dir` with its key and the CA
    /// certificates. `dir` is created if necessary, and must not be accessible to other users.
    /// Existing credentials of the same role are replaced.
    ///
    /// # Errors
    /// [`ClientError::Protocol`] if `role` is not an operator role, [`ClientError::Ask`] if this
    /// client may not issue certificates or there is no reply, and [`ClientError::Credentials`] if
    /// the files cannot be written.
    pub async fn issue_certificate(
        &self,
        role: Role,
        holder: &str,
        dir: &Path,
    ) -> Result<IssuedCertificate, ClientError> {
        let mut kinds = CertificateKind::OPERATOR_KINDS.into_iter();
        let Some(kind) = kinds.find(|kind| kind.operator_role() == Some(role)) else {
            let reason = format!("{role} is not an operator role");
            return Err(ClientError::Protocol { message: CertificateIssue::WIRE_NAME, reason });
        };
        let credentials_error =
            |source: IdentityError| ClientError::Credentials { state_dir: dir.to_owned(), source };
        // Open the directory first, so that no certificate is issued that cannot be stored.
        let identities = IdentityDir::open(dir).map_err(credentials_error)?;
        let key = NodeKey::generate().map_err(credentials_error)?;
        let message = CertificateIssue {
            kind,
            holder: holder.to_owned(),
            csr: key.certificate_request().map_err(credentials_error)?,
        };
        let answer = self.ask(&cluster_path(), &message, READ_TIMEOUT).await?;
        let issued = answer.map_err(ClientError::Fault)?;
        let credentials = key.with_chain(issued.certificate.chain).map_err(credentials_error)?;
        let name = credentials.name();
        let bundle = &issued.certificate.trust.bundle;
        let trust =
            Trust::from_pem(ClusterUuid(name.cluster.0), bundle).map_err(credentials_error)?;
        identities.save_trust(&trust).map_err(credentials_error)?;
        revocations::save(dir, name.cluster, &issued.revocations).map_err(credentials_error)?;
        identities.save_credentials(&credentials).map_err(credentials_error)?;
        Ok(IssuedCertificate { id: name.id, endpoint: issued.endpoint })
    }

    /// Lists the certificates of operators on other machines, oldest first.
    ///
    /// # Errors
    /// [`ClientError::Ask`] if there is no reply.
    pub async fn list_certificates(&self) -> Result<Vec<CertificateRow>, ClientError> {
        let answer = self.ask(&cluster_path(), &QueryCertificates {}, READ_TIMEOUT).await?;
        answer.map_err(ClientError::Fault)
    }

    /// Revokes an operator's certificate, so that no node accepts it any more.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if `id` belongs to a node, and [`ClientError::Ask`] if this client
    /// may not revoke certificates or there is no reply.
    pub async fn revoke_certificate(&self, id: Uuid) -> Result<(), ClientError> {
        let message = CertificateRevoke { id: HolderUuid(id) };
        let answer = self.ask(&cluster_path(), &message, READ_TIMEOUT).await?;
        answer.map_err(ClientError::Fault)
    }
}
