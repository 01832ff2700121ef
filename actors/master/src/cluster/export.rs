//! Serves the whole state as one document, in chunks, for `gantry state export`.
//!
//! The request for the first chunk creates the document. It is kept until the last chunk is sent or
//! the client goes idle. There is one export at a time: a new one aborts the previous one.

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ExportState, StatePiece, cluster_path};
use gantry_runtime::{BlockingClass, Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;

/// The chunk size. Smaller chunks cost round trips; larger ones delay the connection's other users.
const PIECE_BYTES: usize = 1024 * 1024;

/// How long a document is kept without a request; a chunk normally takes milliseconds. Less would
/// abort exports over a bad link; more would hold the memory for a client that is gone.
const KEPT: Duration = Duration::from_secs(60);

/// The timeout for encoding the document. A state with 20,000 instances takes a second or two.
const MAKING: Duration = Duration::from_secs(25);

/// A document that is being fetched.
pub(super) struct Export {
    revision: u64,
    bytes: Vec<u8>,
    /// The number of chunk requests so far, used to detect an idle client.
    n_asked: u64,
}

impl Export {
    fn piece(&mut self, offset: u64) -> Result<StatePiece, Fault> {
        self.n_asked += 1;
        let size_bytes = self.bytes.len() as u64;
        let begin = usize::try_from(offset).unwrap_or(usize::MAX);
        if begin >= self.bytes.len() {
            let text = format!("the state has {size_bytes} bytes; offset {offset} is out of range");
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let end = (begin + PIECE_BYTES).min(self.bytes.len());
        let data = self.bytes[begin..end].to_vec();
        Ok(StatePiece { revision: self.revision, size_bytes, data })
    }
}

impl Handler<ExportState> for ClusterActor {
    fn handle(
        &mut self,
        message: ExportState,
        reply: Reply<Result<StatePiece, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let ExportState { revision, offset } = message;
        let Some(revision) = revision else {
            let encoding = make(self.context.clone());
            ctx.spawn_then(encoding, move |actor, encoded, ctx| {
                reply.send(encoded.and_then(|encoded| {
                    let export = actor.export.insert(encoded);
                    let chunk = export.piece(offset);
                    actor.forget_export_later(ctx);
                    chunk
                }));
            });
            return;
        };
        let chunk = match self.export.as_mut().filter(|export| export.revision == revision) {
            Some(export) => export.piece(offset),
            None => {
                let text = "this export was interrupted by another export or a master \
                            failover; start it again";
                Err(Fault::new(FaultCode::WrongState, text))
            }
        };
        let is_last = |chunk: &StatePiece| offset + chunk.data.len() as u64 == chunk.size_bytes;
        if chunk.as_ref().is_ok_and(is_last) {
            self.export = None;
        }
        reply.send(chunk);
    }
}

impl ClusterActor {
    /// Drops the export once its client stops requesting chunks.
    fn forget_export_later(&self, ctx: &mut Context<Self>) {
        let Some(n_asked) = self.export.as_ref().map(|export| export.n_asked) else { return };
        ctx.spawn_then(tokio::time::sleep(KEPT), move |actor, (), ctx| match &actor.export {
            Some(export) if export.n_asked == n_asked => actor.export = None,
            Some(_) => actor.forget_export_later(ctx),
            None => {}
        });
    }
}

async fn make(context: MasterContext) -> Result<Export, Fault> {
    let attempted = "encode the state";
    context.believed_state()?;
    let snapshot = context.store.kept();
    let deadline = context.system.platform().clock().now() + MAKING;
    let path = cluster_path();
    let revision = snapshot.last.0;
    let encoding = context.system.platform().blocking(
        BlockingClass::Disk,
        attempted,
        path.as_str(),
        deadline,
        move || snapshot.to_document().map(|document| document.to_vec()),
    );
    match encoding.await {
        Ok(Ok(bytes)) => Ok(Export { revision, bytes, n_asked: 0 }),
        Ok(Err(error)) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
        Err(error) => Err(Fault::from_error(FaultCode::InternalError, attempted, &error)),
    }
}
