//! Connects the hypervisor's console stream to clients that read and write through messages.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_hv::{ConsoleStream, HvError, Hypervisor, read_chunk};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::ConsoleChunk;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::ConsoleRing;
use crate::faults::guest_fault;
use crate::hypervisor::{ANSWER_TIMEOUT, HypervisorActors};

/// The maximum size of the input in one message; a pasted screen fits. A lower value would split
/// it. A higher one would let one message occupy a guest that reads one character at a time for
/// minutes.
pub(crate) const INPUT_BYTES_MAX: usize = 16 * 1024;

/// The maximum number of input messages that may wait for a guest. Their senders wait too, so this
/// is about how many people can type at once. A lower value would refuse some of them; with a
/// higher one, input could wait so long that it reaches the wrong prompt.
const INPUTS_WAITING_MAX: usize = 16;

/// The first and the longest delay before a closed stream is reopened. A stream closes when the
/// guest exits, which is reported a moment later, or when its process is replaced. A lower value
/// retries in vain; a higher one loses the first lines of a restarted guest.
const REOPEN_DELAY_FIRST: Duration = Duration::from_millis(50);
const REOPEN_DELAY_MAX: Duration = Duration::from_secs(2);

/// Separates the output of two guests, so that an old panic is not mistaken for a new one.
const SEPARATOR: &[u8] =
    b"\r\n--- Gantry: the instance was started again, or has migrated back ---\r\n";

struct Input {
    bytes: Vec<u8>,
    written: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct Output {
    ring: ConsoleRing,
    /// Whether the guest is gone. False until the guest has been looked up.
    closed: bool,
}

/// A guest's console. It is cheap to clone, and outlives the guests that print to it.
#[derive(Clone)]
pub(crate) struct Console {
    output: Arc<Mutex<Output>>,
    changed: watch::Sender<()>,
    // Boxed, because a channel allocates 32 slots up front, and every instance has a console.
    input: mpsc::Sender<Box<Input>>,
    input_receiver: Arc<tokio::sync::Mutex<mpsc::Receiver<Box<Input>>>>,
}

impl Console {
    pub(crate) fn new() -> Self {
        let (input, input_end) = mpsc::channel(INPUTS_WAITING_MAX);
        Self {
            output: Arc::default(),
            changed: watch::Sender::new(()),
            input,
            input_receiver: Arc::new(tokio::sync::Mutex::new(input_end)),
        }
    }

    /// Marks the guest as present.
    pub(crate) fn open(&self) {
        self.with_output(|output| output.closed = false);
    }

    /// Marks the guest as gone, and tells the readers that wait at the end of the output.
    pub(crate) fn close(&self) {
        self.with_output(|output| output.closed = true);
        self.changed.send_replace(());
    }

    /// Loads the last output of a guest that exited before this console was created.
    pub(crate) async fn restore(&self, hypervisors: &HypervisorActors, instance: InstanceUuid) {
        let is_empty = || self.with_output(|output| output.ring.end() == 0);
        for handle in hypervisors.all() {
            let console = handle.hypervisor.capabilities().console;
            let Some(serial) = console.filter(|_| is_empty() && handle.fault().is_none()) else {
                continue;
            };
            let request = async { serial.last_output(instance).await };
            let Ok(last) = handle.guard(ANSWER_TIMEOUT, request).await else { continue };
            if is_empty() {
                self.push(&last);
            }
        }
    }

    fn push(&self, bytes: &[u8]) {
        self.with_output(|output| output.ring.push(bytes));
        self.changed.send_replace(());
    }

    fn try_read(&self, offset: u64) -> Option<ConsoleChunk> {
        self.with_output(|output| {
            let closed = output.closed;
            match output.ring.read(offset) {
                // The chunk always reaches the end of the output.
                Some(chunk) => Some(ConsoleChunk { closed, ..chunk }),
                None if closed => {
                    let offset = output.ring.end();
                    Some(ConsoleChunk { offset, bytes: Vec::new(), closed })
                }
                None => None,
            }
        })
    }

    /// Reads the output from `offset` on. Returns an empty chunk if there is none by `deadline`.
    pub(crate) async fn read(&self, offset: u64, deadline: Instant) -> ConsoleChunk {
        let mut changed = self.changed.subscribe();
        let next_chunk = async {
            loop {
                // Mark as seen before reading, so that a change in between is not missed.
                changed.borrow_and_update();
                if let Some(chunk) = self.try_read(offset) {
                    return chunk;
                }
                if changed.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        let empty_chunk = |_| ConsoleChunk { offset, bytes: Vec::new(), closed: false };
        tokio::time::timeout_at(deadline, next_chunk).await.unwrap_or_else(empty_chunk)
    }

    /// Writes to the guest, and returns when the guest's console has accepted the input.
    pub(crate) async fn write(&self, bytes: Vec<u8>, deadline: Instant) -> Result<(), Fault> {
        if self.with_output(|output| output.closed) {
            return Err(Fault::new(FaultCode::WrongState, "the instance is not running"));
        }
        let (written, done) = oneshot::channel();
        let write = async {
            self.input.send(Box::new(Input { bytes, written })).await.ok()?;
            done.await.ok()
        };
        match tokio::time::timeout_at(deadline, write).await {
            Ok(Some(())) => Ok(()),
            Ok(None) => Err(Fault::new(FaultCode::WrongState, "the console was closed meanwhile")),
            Err(_) => Err(Fault::new(
                FaultCode::OutcomeUnknown,
                "the guest's console does not accept input",
            )),
        }
    }

    /// Forwards bytes in both directions until `gone` is set, and reopens the stream when it
    /// closes.
    pub(crate) async fn pump(
        self,
        hypervisor: Arc<dyn Hypervisor>,
        instance: InstanceUuid,
        mut gone: watch::Receiver<bool>,
    ) {
        let forward = async {
            let mut input = self.input_receiver.lock().await;
            if self.with_output(|output| output.ring.end() > 0) {
                self.push(SEPARATOR);
            }
            let mut delay = REOPEN_DELAY_FIRST;
            loop {
                match open(&*hypervisor, instance).await {
                    OpenResult::Stream(stream) => {
                        delay = REOPEN_DELAY_FIRST;
                        self.forward(stream, &mut input, instance).await;
                    }
                    // Dropping the input notifies its sender.
                    OpenResult::NoConsole => while input.recv().await.is_some() {},
                    OpenResult::Unavailable => {}
                }
                discard_pending_input(&mut input);
                tokio::time::sleep(delay).await;
                delay = (delay * 2).min(REOPEN_DELAY_MAX);
            }
        };
        tokio::select! {
            biased;
            _ = gone.wait_for(|gone| *gone) => {}
            () = forward => {}
        }
    }

    async fn forward(
        &self,
        stream: Box<dyn ConsoleStream>,
        input: &mut mpsc::Receiver<Box<Input>>,
        instance: InstanceUuid,
    ) {
        let (reader, writer) = tokio::io::split(stream);
        let result = tokio::select! {
            biased;
            result = self.forward_output(reader) => result,
            result = forward_input(writer, input) => result,
        };
        if let Err(error) = result {
            tracing::debug!(%instance, %error, "a console stream broke");
        }
    }

    async fn forward_output(
        &self,
        mut reader: ReadHalf<Box<dyn ConsoleStream>>,
    ) -> std::io::Result<()> {
        while read_chunk(&mut reader, |bytes| self.push(bytes)).await? {}
        Ok(())
    }

    fn with_output<T>(&self, f: impl FnOnce(&mut Output) -> T) -> T {
        f(&mut self.output.lock())
    }
}

/// The result of opening a console.
enum OpenResult {
    Stream(Box<dyn ConsoleStream>),
    /// The guest has no console, and will not get one while it runs.
    NoConsole,
    /// The guest is about to exit, or its console cannot be opened right now.
    Unavailable,
}

/// Boxed, so that the memory for opening is not held while the stream is forwarded.
fn open(hypervisor: &dyn Hypervisor, instance: InstanceUuid) -> BoxFuture<'_, OpenResult> {
    let opening = async move {
        match hypervisor.console(instance).await {
            Ok(stream) => OpenResult::Stream(stream),
            Err(HvError::NotRunning { .. }) => OpenResult::Unavailable,
            Err(HvError::NoConsole { .. } | HvError::Unsupported { .. }) => OpenResult::NoConsole,
            Err(error) => {
                let reason = guest_fault(&error, "open the console").one_line();
                tracing::warn!(%instance, reason, "could not read a console");
                OpenResult::Unavailable
            }
        }
    };
    opening.boxed()
}

async fn forward_input(
    mut writer: WriteHalf<Box<dyn ConsoleStream>>,
    input: &mut mpsc::Receiver<Box<Input>>,
) -> std::io::Result<()> {
    while let Some(typed) = input.recv().await {
        let Input { bytes, written } = *typed;
        writer.write_all(&bytes).await?;
        writer.flush().await?;
        // The sender may have timed out.
        let _sender_is_gone = written.send(());
    }
    Ok(())
}

/// Drops input for a guest that is gone, rather than keeping it for the next guest.
fn discard_pending_input(input: &mut mpsc::Receiver<Box<Input>>) {
    while input.try_recv().is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the future that an async function with four arguments returns.
    fn size_of_future<A, B, C, D, F>(_: fn(A, B, C, D) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn following_a_silent_guest_takes_little_memory() {
        // Every guest of a node has one of these futures for as long as it runs.
        let size = size_of_future(Console::pump);
        assert!(size <= 768, "{size} bytes");
    }
}
