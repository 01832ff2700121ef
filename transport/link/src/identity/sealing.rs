//! The cluster key, which seals (encrypts) the secrets in the replicated log.
//!
//! The key is 32 random bytes with a generation number. Each full candidate stores it in a file
//! ([`IdentityDir`](super::IdentityDir)); it never appears in the log or in a view. This module
//! only seals and opens. Callers decide what to seal, where to store it and when to rotate the key.
//!
//! The cipher is ChaCha20-Poly1305. A key seals few secrets, so random 96-bit nonces are safe.

use gantry_wire::hex;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use subtle::ConstantTimeEq;

use super::token::from_hex;

/// Length of a cluster key in bytes.
pub const CLUSTER_KEY_BYTES: usize = 32;

/// Length of a nonce in bytes.
pub const NONCE_BYTES: usize = 12;

/// A cluster key. `Debug` hides the key material.
#[derive(Clone)]
pub struct ClusterKey([u8; CLUSTER_KEY_BYTES]);

/// Why a secret could not be sealed or opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The key or nonce has the wrong length.
    #[error("not a key or nonce of the right length")]
    Length,
    /// The key or the associated data is wrong, or the ciphertext is corrupt. AEAD cannot tell
    /// these cases apart.
    #[error("sealed with another key, for another purpose, or damaged")]
    Refused,
}

impl ClusterKey {
    /// Creates a key. `bytes` must come from a cryptographically secure source.
    #[must_use]
    pub fn new(bytes: [u8; CLUSTER_KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Creates a key from a slice, such as one received from another node.
    ///
    /// # Errors
    /// [`SealError::Length`] if the slice is not [`CLUSTER_KEY_BYTES`] long.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SealError> {
        bytes.try_into().map(Self).map_err(|_| SealError::Length)
    }

    /// The key material, for saving it to a file or sending it to another full candidate.
    #[must_use]
    pub fn bytes(&self) -> &[u8; CLUSTER_KEY_BYTES] {
        &self.0
    }

    /// Encrypts `secret`. `associated_data` identifies the secret and its purpose; opening requires
    /// the same value. Never use a `nonce` twice with one key.
    ///
    /// # Errors
    /// [`SealError::Refused`] if the secret exceeds the algorithm's limit of 256 GiB.
    pub fn seal(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated_data: &[u8],
        secret: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        let mut sealed = secret.to_vec();
        let nonce = Nonce::assume_unique_for_key(nonce);
        self.aead()
            .seal_in_place_append_tag(nonce, Aad::from(associated_data), &mut sealed)
            .map_err(|_| SealError::Refused)?;
        Ok(sealed)
    }

    /// Decrypts the output of [`ClusterKey::seal`].
    ///
    /// # Errors
    /// [`SealError::Length`] if the nonce has the wrong length; [`SealError::Refused`] if the key,
    /// nonce or associated data differs, or the ciphertext is corrupt.
    pub fn open(
        &self,
        nonce: &[u8],
        associated_data: &[u8],
        sealed: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| SealError::Length)?;
        let mut opened = sealed.to_vec();
        let length = self
            .aead()
            .open_in_place(nonce, Aad::from(associated_data), &mut opened)
            .map_err(|_| SealError::Refused)?
            .len();
        opened.truncate(length);
        Ok(opened)
    }

    fn aead(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key is 32 bytes long");
        LessSafeKey::new(key)
    }

    pub(super) fn to_hex(&self) -> String {
        hex(&self.0)
    }

    pub(super) fn parse_hex(digits: &str) -> Option<Self> {
        Self::from_bytes(&from_hex(digits)?).ok()
    }
}

impl PartialEq for ClusterKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for ClusterKey {}

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(private)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: [u8; NONCE_BYTES] = [9; NONCE_BYTES];

    fn key() -> ClusterKey {
        ClusterKey::new([77; CLUSTER_KEY_BYTES])
    }

    #[test]
    fn opening_requires_the_same_key_nonce_and_associated_data() {
        let sealed = key().seal(NONCE, b"here", b"the secret").expect("sealed");
        assert_eq!(key().open(&NONCE, b"here", &sealed).as_deref(), Ok(&b"the secret"[..]));
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        let other = ClusterKey::new([78; CLUSTER_KEY_BYTES]);
        let refused = Err(SealError::Refused);
        assert_eq!(key().open(&NONCE, b"there", &sealed), refused);
        assert_eq!(key().open(&[8; NONCE_BYTES], b"here", &sealed), refused);
        assert_eq!(other.open(&NONCE, b"here", &sealed), refused);
        assert_eq!(key().open(&NONCE[1..], b"here", &sealed), Err(SealError::Length));
    }

    #[test]
    fn modified_or_truncated_ciphertext_is_rejected() {
        let sealed = key().seal(NONCE, b"", b"x").expect("sealed");
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(key().open(&NONCE, b"", &changed), Err(SealError::Refused), "{index}");
            assert_eq!(
                key().open(&NONCE, b"", &sealed[..index]),
                Err(SealError::Refused),
                "{index}"
            );
        }
    }

    #[test]
    fn debug_hides_the_key() {
        assert_eq!(format!("{:?}", key()), "ClusterKey(private)");
    }
}
