//! Bulk transfers for actors: the link's byte streams with typed headers.
//!
//! An actor opens a transfer with [`Bulk::open`] and moves the bytes in a future tied to it. The
//! receiver registers once per kind with [`Bulk::accept`] and hands each stream to an actor. The
//! data never passes through a mailbox. `gantry_link` documents the streams and their limits.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use gantry_link::{BulkAcceptor, BulkError, BulkOpen, BulkRefusal, BulkStream, Link, Peer};
use gantry_wire::{Access, CodecError, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::system::System;

/// A kind of bulk data.
pub trait BulkKind: Send + Sync + 'static {
    /// The name of this kind on the wire. It must never change once released.
    const KIND: &'static str;
    /// Who may open such a transfer.
    const ACCESS: Access;
    /// The metadata that the receiver gets before any data.
    type Header: Serialize + DeserializeOwned + Send + 'static;
}

/// A handle for opening and accepting bulk transfers. Created by [`System::bulk`].
#[derive(Clone, Debug)]
pub struct Bulk {
    system: System,
}

impl System {
    /// Returns the handle for bulk transfers to and from other nodes.
    #[must_use]
    pub fn bulk(&self) -> Bulk {
        Bulk { system: self.clone() }
    }
}

impl Bulk {
    fn link(&self, node: &str) -> Result<Arc<dyn Link>, BulkError> {
        self.system.link().ok_or_else(|| BulkError::Unreachable {
            node: node.to_owned(),
            reason: "this system has no link".to_owned(),
        })
    }

    /// Opens a transfer to a node. The transfer ends when both halves of the stream are dropped.
    ///
    /// # Errors
    /// [`BulkError::Unreachable`] if the system has no link, the header cannot be encoded or the
    /// node cannot be reached. Another [`BulkError`] if the node rejects the transfer.
    pub async fn open<K: BulkKind>(
        &self,
        node: NodeId,
        header: &K::Header,
    ) -> Result<BulkStream, BulkError> {
        let link = self.link(&node.to_string())?;
        let header = gantry_wire::encode(header).map_err(|error| BulkError::Unreachable {
            node: node.to_string(),
            reason: format!("the header cannot be encoded: {error}"),
        })?;
        link.open_bulk(node, BulkOpen::new(K::KIND, header)).await
    }

    /// Starts accepting transfers of kind `K`.
    ///
    /// `check` validates the header, and its error is sent to the opener. `on_accept` receives each
    /// accepted stream. Both run on the network thread and must not block.
    ///
    /// # Errors
    /// [`BulkError::Unreachable`] if the system has no link yet.
    pub fn accept<K: BulkKind>(
        &self,
        check: impl Fn(&Peer, &K::Header) -> Result<(), BulkRefusal> + Send + Sync + 'static,
        on_accept: impl Fn(&Peer, K::Header, BulkStream) + Send + Sync + 'static,
    ) -> Result<(), BulkError> {
        let link = self.link("this one")?;
        let acceptor = TypedAcceptor::<K, _, _> { check, on_accept, kind: PhantomData };
        link.accept_bulk(K::KIND, Arc::new(acceptor));
        Ok(())
    }
}

struct TypedAcceptor<K, C, T> {
    check: C,
    on_accept: T,
    kind: PhantomData<fn(K)>,
}

/// The header of a transfer cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("its header was not understood")]
struct InvalidHeader(#[source] CodecError);

fn decode_header<K: BulkKind>(header: &[u8]) -> Result<K::Header, BulkRefusal> {
    gantry_wire::decode(header).map_err(|error| BulkRefusal::declined(&InvalidHeader(error)))
}

impl<K, C, T> BulkAcceptor for TypedAcceptor<K, C, T>
where
    K: BulkKind,
    C: Fn(&Peer, &K::Header) -> Result<(), BulkRefusal> + Send + Sync + 'static,
    T: Fn(&Peer, K::Header, BulkStream) + Send + Sync + 'static,
{
    fn access(&self) -> Access {
        K::ACCESS
    }

    fn check(&self, from: &Peer, header: &Bytes) -> Result<(), BulkRefusal> {
        (self.check)(from, &decode_header::<K>(header)?)
    }

    fn accept(&self, from: &Peer, header: Bytes, stream: BulkStream) {
        match decode_header::<K>(&header) {
            Ok(header) => (self.on_accept)(from, header, stream),
            Err(error) => {
                tracing::warn!(peer = %from.node, kind = K::KIND, %error, "bulk transfer aborted");
            }
        }
    }
}
