//! The messages of a round. On its bulk stream, each follows its length as a big-endian `u32`.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use gantry_link::BulkStream;
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_runtime::BulkKind;
use gantry_storage::patch::Patch;
use gantry_wire::{Access, FRAME_BYTES_MAX};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::disk::io::Failure;

/// The header of the stream.
#[derive(Serialize, Deserialize)]
pub(super) struct RoundHeader {
    pub(super) instance: InstanceUuid,
}

impl BulkKind for RoundHeader {
    const KIND: &'static str = "replica-round";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

/// What the primary node sends.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Answered by [`Response::Hashes`].
    Compare {
        disk: DiskUuid,
        window: Vec<Range<u64>>,
    },
    Write(Vec<Patch>),
    /// Answered by [`Response::Durable`].
    End,
}

/// What the replica's node sends.
#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Hashes(Bytes),
    Durable {
        redo_bytes: u64,
    },
    /// Takes the place of the next answer, and ends the round.
    Failed(String),
}

/// One end of the stream.
pub(super) struct Connection {
    stream: BulkStream,
    unread: BytesMut,
    /// The bytes that were sent and received.
    pub(super) n_bytes: u64,
}

impl Connection {
    pub(super) fn new(stream: BulkStream) -> Self {
        Self { stream, unread: BytesMut::new(), n_bytes: 0 }
    }

    pub(super) async fn send(&mut self, message: &impl Serialize) -> Result<(), Failure> {
        let body = gantry_wire::encode(message)?;
        let frame = [&(body.len() as u32).to_be_bytes(), &body[..]].concat();
        self.n_bytes += frame.len() as u64;
        Ok(self.stream.writer.write(frame.into()).await?)
    }

    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        let length = self.read(size_of::<u32>()).await?.get_u32() as usize;
        if length > FRAME_BYTES_MAX {
            return Err("the other node has sent too much".into());
        }
        Ok(gantry_wire::decode(&self.read(length).await?)?)
    }

    async fn read(&mut self, length: usize) -> Result<BytesMut, Failure> {
        while self.unread.len() < length {
            let more = self.stream.reader.read().await?;
            self.unread.extend_from_slice(&more.ok_or("the other node has ended the round")?);
        }
        self.n_bytes += length as u64;
        Ok(self.unread.split_to(length))
    }

    /// Ends the stream, and waits for the other end. Dropping it could discard the last message.
    pub(super) async fn close(self) {
        let BulkStream { mut writer, mut reader, .. } = self.stream;
        let drain = async { while let Ok(Some(_)) = reader.read().await {} };
        let _peer_is_gone = futures_util::future::join(writer.finish(), drain).await;
    }
}
