//! A typed client for embedders, the command line and the gateway.
//!
//! A [`Client`] sends messages to the actors of a cluster by path, through one [`Transport`]: the
//! socket of the daemon on this machine ([`LocalTransport`]), QUIC to any daemon
//! ([`Client::connect`]), or a function in the same process ([`InProcess`]). Any node accepts any
//! message and forwards it to the receiver. The client implements the retry policy: which failures
//! are retried, with which request id, and for how long.
//!
//! Messages that are not idempotent are never retried; that decision is left to the caller. This
//! crate does not depend on the actor runtime, and neither prints nor prompts.
//!

#![warn(missing_docs)]
#![doc = include_str!("guide.md")]
#![doc = "```no_run"]
#![doc = include_str!("../examples/submit_and_watch.rs")]
#![doc = "```"]
#![doc = include_str!("guide_end.md")]

mod accounts;
mod acme;
mod certificates;
mod client;

pub mod cross_cluster;
mod endpoint;
mod error;
mod event_watch;
mod guest;
mod history;
mod in_process;
mod local;
mod local_override;
mod merge;
mod monitoring;
mod notifications;
mod objects;
mod operation;
mod quic;
mod repositories;
mod retry;
mod revocations;
mod scenario;
mod shell;
mod transport;
mod tunnel;
mod view;
pub mod views;
mod watch;
pub mod wording;
mod workflows;

pub use accounts::NewToken;
pub use certificates::IssuedCertificate;
pub use client::{Client, DelayCallback, RequestIdSource};
pub use endpoint::{ADMIN_FILE, ClientConfig, ENDPOINT_FILE};
pub use error::ClientError;
pub use event_watch::{EventWatch, EventWatchError};
pub use in_process::InProcess;
pub use local::{LocalTransport, SERVING_FILE, SOCKET_FILE};
pub use operation::OperationError;
pub use quic::QuicTransport;
pub use retry::{
    ATTEMPT_TIMEOUT, BACKOFF_FIRST, BACKOFF_MAX, CONNECT_TIMEOUT, READ_TIMEOUT, SUBMIT_TIMEOUT,
    WATCH_TIMEOUT,
};
pub use transport::Transport;
pub use view::View;
pub use watch::JobWatch;
pub use workflows::WorkflowWatch;
