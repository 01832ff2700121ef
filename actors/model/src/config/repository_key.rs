//! The operator's key for a backup repository, and the keys derived from it.
//!
//! Only the master sees the operator's key. Nodes get a derived key that opens the repository but
//! cannot sign. `docs/repository-format.md` has the details.

use crate::config::backups::BackupId;
use crate::config::description::StoredDescription;
use crate::names::InstanceName;

/// The operator's key for a repository: 32 random bytes.
pub struct RepositoryKey([u8; 32]);

/// The text is not a valid key. The message omits it because it may be a mistyped real key.
#[derive(Debug, thiserror::Error)]
#[error("the key must be 64 random hexadecimal digits")]
pub struct InvalidKey;

impl std::str::FromStr for RepositoryKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        blake3::Hash::from_hex(text).map(|bytes| Self(bytes.into())).map_err(|_| InvalidKey)
    }
}

impl RepositoryKey {
    /// The derived key with which nodes open the repository, in hexadecimal.
    #[must_use]
    pub fn node_key(&self) -> String {
        blake3::Hash::from(blake3::derive_key("gantry backup 1: node key", &self.0)).to_string()
    }

    /// Adds a signature to the description of an instance in this backup.
    pub fn sign(&self, stored: &mut StoredDescription, instance: &InstanceName, id: BackupId) {
        stored.signature = self.signature(stored, instance, id).to_string();
    }

    /// Whether `stored` carries this key's valid signature for the instance and backup.
    #[must_use]
    pub fn has_signed(
        &self,
        stored: &StoredDescription,
        name: &InstanceName,
        id: BackupId,
    ) -> bool {
        blake3::Hash::from_hex(&stored.signature).ok() == Some(self.signature(stored, name, id))
    }

    fn signature(
        &self,
        stored: &StoredDescription,
        name: &InstanceName,
        id: BackupId,
    ) -> blake3::Hash {
        let mut mac =
            blake3::Hasher::new_keyed(&blake3::derive_key("gantry backup 1: signing key", &self.0));
        let mut add = |text: &str| {
            mac.update(&(text.len() as u64).to_le_bytes()).update(text.as_bytes());
        };
        add(name.as_str());
        add(&id.to_string());
        add(&stored.json);
        for parameter in stored.private.names() {
            add(parameter);
            add(stored.private.reveal(parameter).unwrap_or_default());
        }
        mac.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_bound_to_config_instance_backup_and_key() {
        let key: RepositoryKey = "5e".repeat(32).parse().expect("a key");
        let [web1, web2] = ["web1", "web2"].map(|name| name.parse().expect("a name"));
        let mut config = StoredDescription::default();
        key.sign(&mut config, &web1, BackupId(1));
        assert!(key.has_signed(&config, &web1, BackupId(1)));
        assert!(!key.has_signed(&config, &web2, BackupId(1)));
        assert!(!key.has_signed(&config, &web1, BackupId(2)));

        config.json = r#"{"hvparams":{"kvm_extra":"-S"}}"#.to_owned();
        assert!(!key.has_signed(&config, &web1, BackupId(1)));
        let node_key: RepositoryKey = key.node_key().parse().expect("a key");
        node_key.sign(&mut config, &web1, BackupId(1));
        assert!(!key.has_signed(&config, &web1, BackupId(1)));
    }
}
