//! The description of a storage command, and the ticket that stands for it while it runs.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_model::config::{MirrorRole, Volume};
use gantry_runtime::Platform;
use tokio::sync::{oneshot, watch};

/// What a command does to the storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It changes nothing.
    Read,
    /// It changes something other than the attachment of a disk.
    Change,
    /// If it succeeds, the disk has this attachment.
    Set(Attachment),
    /// It attaches the disk. If its caller gives up, no guest gets the disk, so it is released.
    AttachForGuest,
    /// It detaches the disk. If the backend does not answer, the disk is released later.
    Detach,
    /// It carries out a [`Release`].
    Release,
}

/// One operation of a backend, which may run several programs or system calls.
#[derive(Clone, Debug)]
pub(super) struct Command {
    /// A phrase that follows "trying to". The disk, if there is one, is its object.
    attempt: &'static str,
    pub(super) disk: Option<Volume>,
    pub(super) effect: Effect,
    /// Whether the node needs the command to watch the backend or to keep replicas safe. Only a few
    /// of these run at once, so they need no slot, and they start even if others are refused.
    pub(super) is_background: bool,
    /// Whether the caller gives up after the backend's response timeout.
    pub(super) has_timeout: bool,
}

impl Command {
    pub(super) fn on_backend(attempt: &'static str, effect: Effect) -> Self {
        Self { attempt, disk: None, effect, is_background: false, has_timeout: true }
    }

    pub(super) fn on_disk(attempt: &'static str, disk: &Volume, effect: Effect) -> Self {
        Self { disk: Some(disk.clone()), ..Self::on_backend(attempt, effect) }
    }

    /// For a command that may take long on healthy storage, or whose late effect could harm another
    /// user of the disk. Its caller waits until the node call stalls.
    pub(super) fn without_timeout(self) -> Self {
        Self { has_timeout: false, ..self }
    }

    pub(super) fn in_background(self) -> Self {
        Self { is_background: true, ..self.without_timeout() }
    }

    /// Whether both commands concern the same disk, or are the same command without a disk.
    pub(super) fn has_subject_of(&self, other: &Self) -> bool {
        match (&self.disk, &other.disk) {
            (Some(disk), Some(other_disk)) => disk.uuid == other_disk.uuid,
            (None, None) => self.attempt == other.attempt,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.attempt)?;
        match &self.disk {
            Some(Volume { index, instance, uuid, .. }) => {
                write!(f, " disk {index} of instance {instance} (disk id {uuid})")
            }
            None => Ok(()),
        }
    }
}

/// How a command ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeded,
    Failed,
    /// The backend panicked with this message.
    Panicked(String),
}

/// What the storage actor knows about a running command.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// Whether the command runs although no call waits for it.
    pub(super) is_abandoned: bool,
    pub(super) outcome: Option<Outcome>,
}

/// The permission to run one command, which runs until it is finished or all clones are dropped.
#[derive(Clone, Debug)]
pub(crate) struct Ticket(watch::Sender<Progress>);

impl Ticket {
    /// Returns the ticket, and the actor's view of it.
    pub(super) fn new() -> (Self, watch::Receiver<Progress>) {
        let (sender, receiver) = watch::channel(Progress::default());
        (Self(sender), receiver)
    }

    pub(super) fn abandon(&self) {
        self.0.send_modify(|progress| progress.is_abandoned = true);
    }

    pub(super) fn finish(&self, outcome: Outcome) {
        self.0.send_modify(|progress| progress.outcome = Some(outcome));
    }
}

/// Why a command was not started, or why its caller no longer waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(super) reason: String,
    /// Whether a change of the same disk is still running. It may be an earlier try of this call.
    pub(super) may_still_act: bool,
}

/// The storage actor's answer to a request to run a command.
pub(crate) type Admission = Result<Ticket, Refusal>;

/// A disk that may have stayed attached because its backend did not answer.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) disk: Volume,
    /// Arrives when the backend answers again. The channel is closed instead if another command has
    /// changed the disk meanwhile, because its caller may rely on the attachment.
    pub(crate) admission: oneshot::Receiver<Admission>,
    /// Whether the cause is an abandoned attachment, and not a request to detach the disk.
    pub(crate) undoes_attach: bool,
}

/// A command that its caller is waiting for. If the caller drops it, the command keeps running in a
/// task of its own: only its end shows that no thread or program can act any more.
pub(super) struct RunningCommand<T: Send + 'static> {
    /// `None` once the command has ended.
    work: Option<BoxFuture<'static, T>>,
    ticket: Ticket,
    platform: Platform,
}

impl<T: Send + 'static> RunningCommand<T> {
    pub(super) fn new(work: BoxFuture<'static, T>, ticket: Ticket, platform: Platform) -> Self {
        Self { work: Some(work), ticket, platform }
    }
}

impl<T: Send + 'static> Future for RunningCommand<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let this = self.get_mut();
        let work = this.work.as_mut().expect("a future is not polled after its end");
        let output = ready!(work.poll_unpin(cx));
        this.work = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for RunningCommand<T> {
    fn drop(&mut self) {
        let Some(work) = self.work.take() else { return };
        self.ticket.abandon();
        let ticket = self.ticket.clone();
        self.platform.spawn(async move {
            tokio::select! {
                biased;
                // The node is shutting down. Dropping the command kills its program.
                () = ticket.0.closed() => {}
                _ = work => {}
            }
        });
    }
}

/// The state of a disk on this node, according to the last command that changed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attachment {
    Detached,
    /// The disk has a device. If it is mirrored, its replica is primary or shared.
    Attached,
    /// The disk's replica was given this role.
    Replica(MirrorRole),
}

impl Attachment {
    /// Whether a guest, a job or an operator may be using the disk.
    pub(crate) fn is_in_use(self) -> bool {
        !matches!(self, Self::Detached | Self::Replica(MirrorRole::Secondary))
    }
}
