//! Derives all random values of a simulated cluster from its seed.

use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid};

/// Derives 16 bytes from the seed, a purpose and a number.
pub fn derive_bytes(seed: u64, purpose: &str, number: u64) -> [u8; 16] {
    let mut hasher = Sha256::new();
    hasher.update(seed.to_be_bytes());
    hasher.update(purpose.as_bytes());
    hasher.update(number.to_be_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hasher.finalize()[..16]);
    bytes
}

/// Derives a UUID from the seed, a purpose and a number.
pub fn derive_uuid(seed: u64, purpose: &str, number: u64) -> Uuid {
    Builder::from_random_bytes(derive_bytes(seed, purpose, number)).into_uuid()
}

/// Derives another seed from the seed, a purpose and a number.
pub fn derive_seed(seed: u64, purpose: &str, number: u64) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = derive_bytes(seed, purpose, number);
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
