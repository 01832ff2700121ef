//! Runs commands and writes files on nodes. Nothing is retried, because it may have taken effect.

use std::time::Duration;

use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    FILE_CHUNK_BYTES, PutFile, RunOnce, RunProgress, RunShell, UploadImage,
};
use gantry_model::rpc::calls::{ProgramResult, node_path};
use uuid::Uuid;

use crate::client::{Client, flatten_reply};
use crate::error::ClientError;

/// How long a node may take to reply once its work is done, or to store a piece of a file. A
/// shorter timeout fails on a busy disk; a longer one is slow to detect a hung node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Runs a command line on a node, with `/bin/sh`.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the command is killed after its timeout, and [`ClientError::Ask`]
    /// if there is no reply. The command may have run in both cases.
    pub async fn run_shell(
        &self,
        node: NodeUuid,
        request: &RunShell,
    ) -> Result<ProgramResult, ClientError> {
        let timeout = Duration::from(request.timeout) + REPLY_TIMEOUT;
        self.ask(&node_path(node), request, timeout).await.and_then(flatten_reply)
    }

    /// Starts a command line on a node unless this run has already started, and returns its
    /// progress. It is safe to repeat.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the node cannot start it, and [`ClientError::Ask`] if there is no
    /// reply.
    pub async fn run_once(
        &self,
        node: NodeUuid,
        request: &RunOnce,
    ) -> Result<RunProgress, ClientError> {
        self.ask(&node_path(node), request, REPLY_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Sends one step of the upload of an image to a node.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the node cannot store it, and [`ClientError::Ask`] if there is no
    /// reply. The upload must then begin again.
    pub async fn upload_image(
        &self,
        node: NodeUuid,
        step: &UploadImage,
    ) -> Result<(), ClientError> {
        self.ask(&node_path(node), step, REPLY_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Creates or replaces a file on a node atomically.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if the node cannot write it, and [`ClientError::Ask`] if there is no
    /// reply.
    pub async fn put_file(
        &self,
        node: NodeUuid,
        path: &str,
        content: &[u8],
        mode: u32,
    ) -> Result<(), ClientError> {
        let transfer = Uuid::new_v4();
        for start in (0..content.len().max(1)).step_by(FILE_CHUNK_BYTES) {
            let end = content.len().min(start + FILE_CHUNK_BYTES);
            let piece = PutFile {
                path: path.to_owned(),
                transfer,
                offset: start as u64,
                bytes: content[start..end].to_vec(),
                mode: (end == content.len()).then_some(mode),
            };
            self.ask(&node_path(node), &piece, REPLY_TIMEOUT).await.and_then(flatten_reply)?;
        }
        Ok(())
    }
}
