//! Join tokens, which an operator copies from the cluster to a new node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use gantry_wire::{NodeId, hex};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use uuid::Uuid;

use super::Fingerprint;

/// Maximum number of endpoints in a token: three nodes with two addresses each, plus a margin. A
/// lower limit omits usable nodes; a higher one only makes the token longer.
const ENDPOINTS_MAX: usize = 8;

const PREFIX: &str = "gantry-join-1.";
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
const V4: u8 = 4;
const V6: u8 = 6;

/// A master candidate to which a joining node may present its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinEndpoint {
    /// The candidate's id. The address may belong to another node by the time the token is used.
    pub node: NodeId,
    /// One of the candidate's addresses.
    pub addr: SocketAddr,
}

/// Lets one node join: names the CA to trust, the secret to present and the nodes to contact.
///
/// The text form is `gantry-join-1.` followed by hex digits. A checksum detects a token that was
/// truncated while pasting. `Debug` hides the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The fingerprint of the CA certificate that an endpoint must present.
    pub authority: Fingerprint,
    /// The endpoints to contact, in order of preference.
    pub endpoints: Vec<JoinEndpoint>,
    secret: [u8; SECRET_BYTES],
}

/// An error from creating or parsing a [`JoinToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    /// The text is not a join token, or it uses a newer format.
    #[error("join token does not start with {PREFIX:?}")]
    Prefix,
    /// Characters are missing or changed.
    #[error("join token is incomplete or mistyped")]
    Damaged,
    /// The token has no endpoints, or too many.
    #[error("join token must have 1 to {ENDPOINTS_MAX} addresses")]
    EndpointCount,
}

impl JoinToken {
    /// Creates a token. `secret` must come from a cryptographically secure source.
    ///
    /// # Errors
    /// [`JoinTokenError::EndpointCount`] if there are no endpoints or more than eight.
    pub fn new(
        authority: Fingerprint,
        secret: [u8; SECRET_BYTES],
        endpoints: Vec<JoinEndpoint>,
    ) -> Result<Self, JoinTokenError> {
        if endpoints.is_empty() || endpoints.len() > ENDPOINTS_MAX {
            return Err(JoinTokenError::EndpointCount);
        }
        Ok(Self { authority, endpoints, secret })
    }

    /// The secret. Send it only to the token's endpoints.
    #[must_use]
    pub fn secret(&self) -> &[u8; SECRET_BYTES] {
        &self.secret
    }

    /// The hash that the cluster stores instead of the secret. The secret has 256 random bits, so
    /// an unsalted hash cannot be brute-forced.
    #[must_use]
    pub fn secret_hash(&self) -> [u8; 32] {
        Sha256::digest(self.secret).into()
    }

    /// Whether the `secret` from a joiner matches the stored `hash`. Compares in constant time.
    #[must_use]
    pub fn secret_matches(secret: &[u8], hash: &[u8; 32]) -> bool {
        let presented: [u8; 32] = Sha256::digest(secret).into();
        presented.ct_eq(hash).into()
    }
}

impl std::fmt::Display for JoinToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut bytes = Vec::new();
        bytes.extend(self.authority.0);
        bytes.extend(self.secret);
        for JoinEndpoint { node, addr } in &self.endpoints {
            bytes.extend(node.0.as_bytes());
            match addr.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(V4);
                    bytes.extend(ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(V6);
                    bytes.extend(ip.octets());
                }
            }
            bytes.extend(addr.port().to_be_bytes());
        }
        let sum = checksum(&bytes);
        bytes.extend(sum);
        f.write_str(PREFIX)?;
        f.write_str(&hex(&bytes))
    }
}

impl std::fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinToken")
            .field("authority", &self.authority)
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let digits = text.trim().strip_prefix(PREFIX).ok_or(JoinTokenError::Prefix)?;
        let bytes = from_hex(digits).ok_or(JoinTokenError::Damaged)?;
        let (body, sum) =
            bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(JoinTokenError::Damaged)?;
        if checksum(body) != *sum {
            return Err(JoinTokenError::Damaged);
        }
        let mut reader = TokenReader(body);
        let authority = Fingerprint(reader.take().ok_or(JoinTokenError::Damaged)?);
        let secret = reader.take().ok_or(JoinTokenError::Damaged)?;
        let mut endpoints = Vec::new();
        while !reader.0.is_empty() {
            endpoints.push(reader.take_endpoint().ok_or(JoinTokenError::Damaged)?);
        }
        Self::new(authority, secret, endpoints)
    }
}

/// A cursor over the unread bytes of a token.
struct TokenReader<'a>(&'a [u8]);

impl TokenReader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*taken)
    }

    fn take_endpoint(&mut self) -> Option<JoinEndpoint> {
        let node = NodeId(Uuid::from_bytes(self.take()?));
        let ip = match self.take::<1>()? {
            [V4] => IpAddr::V4(Ipv4Addr::from(self.take::<4>()?)),
            [V6] => IpAddr::V6(Ipv6Addr::from(self.take::<16>()?)),
            _ => return None,
        };
        Some(JoinEndpoint { node, addr: SocketAddr::new(ip, u16::from_be_bytes(self.take()?)) })
    }
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest: [u8; 32] = Sha256::digest(bytes).into();
    *digest.first_chunk().expect("4 of 32 bytes")
}

pub(super) fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let digits = digits.as_bytes();
    let value = |digit: u8| char::from(digit).to_digit(16);
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    digits
        .as_chunks()
        .0
        .iter()
        .map(|&[high, low]| u8::try_from(value(high)? << 4 | value(low)?).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token() -> JoinToken {
        let endpoints =
            [(3, "192.0.2.7:1811"), (4, "[2001:db8::1]:1811")].map(|(node, addr)| JoinEndpoint {
                node: NodeId(Uuid::from_u128(node)),
                addr: addr.parse().expect("address"),
            });
        JoinToken::new(Fingerprint([1; 32]), [2; 32], endpoints.to_vec()).expect("two endpoints")
    }

    #[test]
    fn token_round_trips_through_its_text() {
        assert_eq!(token().to_string().parse(), Ok(token()));
        assert_eq!(format!(" {}\n", token()).parse(), Ok(token()));
    }

    #[test]
    fn truncated_or_mistyped_token_is_rejected() {
        let text = token().to_string();
        for index in PREFIX.len()..text.len() {
            let short = &text[..index];
            assert_eq!(short.parse::<JoinToken>(), Err(JoinTokenError::Damaged), "cut at {index}");
            let mut changed = text.clone().into_bytes();
            changed[index] = if changed[index] == b'0' { b'1' } else { b'0' };
            let changed = String::from_utf8(changed).expect("ASCII");
            assert_eq!(changed.parse::<JoinToken>(), Err(JoinTokenError::Damaged), "at {index}");
        }
        assert_eq!("gantry-join-2.00".parse::<JoinToken>(), Err(JoinTokenError::Prefix));
    }

    #[test]
    fn only_the_secret_itself_matches_its_hash() {
        let hash = token().secret_hash();
        assert!(JoinToken::secret_matches(token().secret(), &hash));
        assert!(!JoinToken::secret_matches(&[3; 32], &hash));
        assert!(!JoinToken::secret_matches(&[], &hash));
    }

    #[test]
    fn debug_hides_the_secret() {
        let shown = format!("{:?}", token());
        assert!(!shown.contains("02, 2") && !shown.contains("0202"), "{shown}");
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(gantry-join-1\\.)?[0-9a-fé]{0,200}") {
            let _ignored = text.parse::<JoinToken>();
        }
    }
}
