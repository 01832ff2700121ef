//! Serves the whole state as one document, in chunks, for `gantry state export`.
//!
//! The request for the first chunk creates the document. It is kept until the last chunk is sent or
//! the client goes idle. There is one export at a time: a new one aborts the previous one.

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ExportState, StateChunk, cluster_path};
use gantry_runtime::{BlockingClass, Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;

/// The chunk size. Smaller chunks cost round trips; larger ones delay the connection's other users.
const CHUNK_BYTES: usize = 1024 * 1024;

/// How long a document is kept without a request; a chunk normally takes milliseconds. A shorter
/// time would abort exports over a bad link; a longer one holds memory for a client that is gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for encoding the document. A state with 20,000 instances takes a second or two.
const ENCODE_TIMEOUT: Duration = Duration::from_secs(25);

/// A document that is being fetched.
pub(super) struct Export {
    revision: u64,
    bytes: Vec<u8>,
    /// The number of chunk requests so far, used to detect an idle client.
    n_requests: u64,
}

impl Export {
    fn read_chunk(&mut self, offset: u64) -> Result<StateChunk, Fault> {
        self.n_requests += 1;
        let size_bytes = self.bytes.len() as u64;
        let begin = usize::try_from(offset).unwrap_or(usize::MAX);
        if begin >= self.bytes.len() {
            let text = format!("the state has {size_bytes} bytes; offset {offset} is out of range");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let end = (begin + CHUNK_BYTES).min(self.bytes.len());
        let data = self.bytes[begin..end].to_vec();
        Ok(StateChunk { revision: self.revision, size_bytes, data })
    }
}

impl Handler<ExportState> for ClusterActor {
    fn handle(
        &mut self,
        message: ExportState,
        reply: Reply<Result<StateChunk, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let ExportState { revision, offset } = message;
        let Some(revision) = revision else {
            let encoding = encode_state(self.context.clone());
            ctx.spawn_then(encoding, move |actor, encoded, ctx| {
                reply.send(encoded.and_then(|encoded| {
                    let export = actor.export.insert(encoded);
                    let chunk = export.read_chunk(offset);
                    actor.schedule_export_expiry(ctx);
                    chunk
                }));
            });
            return;
        };
        let chunk = match self.export.as_mut().filter(|export| export.revision == revision) {
            Some(export) => export.read_chunk(offset),
            None => {
                let text = "this export was interrupted by another export or a master \
                            failover; start it again";
                Err(Fault::new(FaultCode::WrongState, text))
            }
        };
        let is_last = |chunk: &StateChunk| offset + chunk.data.len() as u64 == chunk.size_bytes;
        if chunk.as_ref().is_ok_and(is_last) {
            self.export = None;
        }
        reply.send(chunk);
    }
}

impl ClusterActor {
    /// Drops the export once its client stops requesting chunks.
    fn schedule_export_expiry(&self, ctx: &mut Context<Self>) {
        let Some(n_asked) = self.export.as_ref().map(|export| export.n_requests) else { return };
        ctx.spawn_then(tokio::time::sleep(IDLE_TIMEOUT), move |actor, (), ctx| {
            match &actor.export {
                Some(export) if export.n_requests == n_asked => actor.export = None,
                Some(_) => actor.schedule_export_expiry(ctx),
                None => {}
            }
        });
    }
}

async fn encode_state(context: MasterContext) -> Result<Export, Fault> {
    let attempted = "encode the state";
    context.verified_state()?;
    let snapshot = context.store.export();
    let deadline = context.system.platform().clock().now() + ENCODE_TIMEOUT;
    let path = cluster_path();
    let revision = snapshot.last.0;
    let encoding = context.system.platform().run_blocking(
        BlockingClass::Disk,
        attempted,
        path.as_str(),
        deadline,
        move || snapshot.to_document().map(|document| document.to_vec()),
    );
    match encoding.await {
        Ok(Ok(bytes)) => Ok(Export { revision, bytes, n_requests: 0 }),
        Ok(Err(error)) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
        Err(error) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
    }
}
