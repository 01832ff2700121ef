//! A transport without sockets: the messages go to a function in this process.
//!
//! This is for embedders that run the actor system themselves, and for scripted clusters in tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_wire::{Access, AskError, Envelope};

use crate::Transport;

type Handler = dyn Fn(Envelope) -> BoxFuture<'static, Result<Bytes, AskError>> + Send + Sync;

/// A transport that passes every envelope to a function, and enforces the envelope's deadline.
#[derive(Clone)]
pub struct InProcess {
    name: String,
    handler: Arc<Handler>,
}

impl InProcess {
    /// Creates a transport to `handler`. Messages show `name` instead of an address.
    pub fn new(
        name: impl Into<String>,
        handler: impl Fn(Envelope) -> BoxFuture<'static, Result<Bytes, AskError>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { name: name.into(), handler: Arc::new(handler) }
    }
}

impl Transport for InProcess {
    fn ask(
        &self,
        envelope: Envelope,
        _access: Access,
    ) -> BoxFuture<'static, Result<Bytes, AskError>> {
        let deadline = Duration::from_millis(envelope.deadline_ms.into());
        let message = envelope.message.clone();
        let answer = (self.handler)(envelope);
        Box::pin(async move {
            tokio::time::timeout(deadline, answer)
                .await
                .unwrap_or_else(|_| Err(AskError::Unknown(format!("no answer to {message}"))))
        })
    }

    fn describe(&self) -> String {
        self.name.clone()
    }

    fn close(&self, _grace: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}
