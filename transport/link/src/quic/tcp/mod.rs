//! The data of a bulk transfer over TLS on TCP.
//!
//! With the usual packets of 1500 bytes, QUIC costs about three times the CPU time of TCP, whose
//! segments the kernel and the network card handle. The transfer keeps its QUIC connection, so
//! admission, revocation and the detection of a dead peer are the same for both.
//!
//! ```text
//! opener    connects, sends the ticket from the receiver's reply ─────▶  receiver
//!           TLS handshake: each must present the certificate that it has presented over QUIC
//!           raw bytes in both directions; TLS's close_notify ends a direction
//! ```
//!
//! The QUIC stream only carries signals, which thus never wait behind data. A reset aborts a
//! direction, and its reader stops it with `BulkDone` or `BulkAborted`.

mod connection;
mod dialer;
mod listeners;
mod pumps;

pub(super) use dialer::Dialer;
pub(super) use listeners::{Expected, Listeners};
