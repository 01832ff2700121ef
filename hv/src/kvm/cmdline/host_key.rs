//! The ssh host key that cloud-init installs, so that clients know it before the first boot.
//!
//! The formats are those of RFC 8709 and of the file `PROTOCOL.key` in OpenSSH's source.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_model::config::GuestSpec;
use gantry_model::config::cloud_init::HOST_KEY_SEED;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

const ALGORITHM: &str = "ssh-ed25519";

/// An Ed25519 key.
pub struct HostKey {
    secret: Vec<u8>,
    public: Vec<u8>,
}

/// Concatenates strings of the ssh protocol, each after its length.
fn encode_strings(strings: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for string in strings {
        bytes.extend(u32::try_from(string.len()).unwrap_or_default().to_be_bytes());
        bytes.extend(*string);
    }
    bytes
}

impl HostKey {
    /// Returns the key of a guest that has cloud-init and a seed. It depends on cloud-init's
    /// instance id, so a clone or a reinstalled guest gets another one from the same seed.
    #[must_use]
    pub fn derive(spec: &GuestSpec) -> Option<Self> {
        spec.cloud_init.as_ref()?;
        let seed =
            hmac::Key::new(hmac::HMAC_SHA256, spec.host_key_seed.reveal(HOST_KEY_SEED)?.as_bytes());
        let id = spec.machine.identity.effective_cloud_init_id(spec.instance).to_string();
        let secret = hmac::sign(&seed, id.as_bytes()).as_ref().to_vec();
        let public =
            Ed25519KeyPair::from_seed_unchecked(&secret).ok()?.public_key().as_ref().to_vec();
        Some(Self { secret, public })
    }

    fn public_blob(&self) -> Vec<u8> {
        encode_strings(&[ALGORITHM.as_bytes(), &self.public])
    }

    /// The public key as in `known_hosts`, without a host.
    #[must_use]
    pub fn public_line(&self) -> String {
        format!("{ALGORITHM} {}", STANDARD.encode(self.public_blob()))
    }

    /// The content of an unencrypted private key file.
    pub(super) fn private_file(&self) -> String {
        let pair = [&self.secret[..], &self.public].concat();
        // Two equal check numbers, the key, an empty comment, and padding to a block of 8 bytes.
        let mut private = vec![0; 8];
        private.extend(encode_strings(&[ALGORITHM.as_bytes(), &self.public, &pair, b""]));
        private.extend((1..).take(private.len().next_multiple_of(8) - private.len()));

        let mut file = b"openssh-key-v1\0".to_vec();
        file.extend(encode_strings(&[b"none", b"none", b""]));
        file.extend(1_u32.to_be_bytes());
        file.extend(encode_strings(&[&self.public_blob(), &private]));
        let label = "OPENSSH PRIVATE KEY";
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(file))
    }
}
