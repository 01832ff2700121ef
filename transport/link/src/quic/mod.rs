//! The link over QUIC with mutual TLS.
//!
//! Each pair of peers shares one connection, used in both directions. It carries two lanes (control
//! and user), which are long-lived streams of frames. Each bulk transfer has its own connection,
//! and usually a TCP connection for its data.
//!
//! All I/O of QUIC runs on one thread, either dedicated or shared with the control actors. The
//! methods of [`QuicLink`] may be called from any thread. The link neither interprets nor
//! authorizes messages.

mod admission;
mod bulk;
mod cell;
mod close_code;
mod handshake;
mod hub;
mod inbound_asks;
mod lane;
mod link;
mod pacing;
mod renewal;
mod session;
mod slots;
mod socket;
mod tasks;
mod tcp;
mod tie_break;
mod timer;
mod tls;
mod transfers;

pub use handshake::DialError;
pub use link::{LinkIdentity, QuicConfig, QuicLink, RefuseInbound, StartError};
pub use tls::TlsError;

pub use crate::limits::{PEER_IDLE_TIMEOUT, PeerLimits};
