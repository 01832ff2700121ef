//! A bidirectional tunnel between the hypervisors of two nodes, over a bulk stream. The daemons do
//! not inspect the data.

use std::error::Error;
use std::sync::Weak;

use gantry_hv::{HvError, Hypervisor, PostCopy};
use gantry_link::{BulkError, BulkStream, BulkWriter, Link, ReadBuffers};
use gantry_model::config::BulkAddress;
use gantry_model::ids::NodeUuid;
use gantry_runtime::BulkKind;
use gantry_wire::ErrorChain;
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::env::NodeEnv;
use crate::hypervisor::HypervisorHandle;
use crate::streams::connect;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// Why the output of a hypervisor did not reach the other node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Write(#[from] BulkError),
}

/// Sends the output of a hypervisor until it closes its socket. The stream is not finished.
pub(crate) async fn copy_to_stream(
    mut output: impl AsyncRead + Unpin,
    writer: &mut BulkWriter,
) -> Result<(), CopyError> {
    let mut buffers = ReadBuffers::default();
    loop {
        let chunk = buffers.read(&mut output).await?;
        if chunk.is_empty() {
            return Ok(());
        }
        writer.write(chunk).await?;
    }
}

/// Forwards bytes in both directions until one side closes. Both hypervisors then see their sockets
/// close.
pub(crate) async fn run_tunnel(mut socket: UnixStream, stream: BulkStream) -> Result<(), Failure> {
    let BulkStream { mut writer, mut reader, .. } = stream;
    let (mut socket_reader, mut socket_writer) = socket.split();
    let outward = async {
        copy_to_stream(&mut socket_reader, &mut writer).await?;
        Ok(writer.finish().await?)
    };
    let inward = async {
        // Either direction may be idle indefinitely.
        while let Some(bytes) = reader.read_without_timeout().await? {
            socket_writer.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! { biased; result = inward => result, result = outward => result }
}

/// Runs a tunnel that no call waits for. The hypervisors notice a failure and report it.
pub(crate) async fn log_failure(work: impl Future<Output = Result<(), Failure>>) {
    if let Err(error) = work.await {
        let error = ErrorChain(&*error);
        tracing::info!(%error, "a connection between two hypervisors has ended");
    }
}

/// Opens tunnels, and keeps them running in the actor of their hypervisor.
#[derive(Clone)]
pub(crate) struct Tunnels {
    pub(crate) link: Option<Weak<dyn Link>>,
    handle: HypervisorHandle,
}

impl Tunnels {
    pub(crate) fn new(env: &NodeEnv, handle: &HypervisorHandle) -> Self {
        Self { link: env.link.get().cloned(), handle: handle.clone() }
    }

    /// Runs a tunnel that outlives the call that opened it. If it cannot start, its socket closes.
    pub(crate) fn keep_open(
        &self,
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) {
        self.handle.spawn(log_failure(work));
    }

    /// Opens a tunnel to the node that has accepted a guest, and returns the hypervisor's end.
    pub(crate) async fn open<Kind: BulkKind>(
        &self,
        node: NodeUuid,
        address: &BulkAddress,
        header: Kind::Header,
    ) -> Result<UnixStream, Failure> {
        let stream = connect::<Kind>(self.link.as_ref(), node, address, &header).await?;
        let (ours, theirs) = UnixStream::pair()?;
        // A tokio socket is tied to the thread that registered it, so register it again in the
        // task.
        let ours = ours.into_std()?;
        self.keep_open(async move { run_tunnel(UnixStream::from_std(ours)?, stream).await });
        Ok(theirs)
    }
}

/// Returns the hypervisor's post-copy support, or `Unsupported`.
pub(crate) fn require_post_copy(hypervisor: &dyn Hypervisor) -> Result<&dyn PostCopy, HvError> {
    let found =
        hypervisor.capabilities().live_migration.and_then(|migration| migration.post_copy());
    found.ok_or(HvError::Unsupported { kind: hypervisor.kind(), what: "migrate with post-copy" })
}
