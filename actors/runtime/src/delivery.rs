//! Message metadata: deadline, sender, trace context and fencing tokens.

use std::time::Duration;

use gantry_link::Peer;
use gantry_wire::{Fence, IncarnationId, RequestId, Role, TraceContext};
use tokio::time::Instant;

/// Default deadline of a message sent with `tell`. Nobody waits for a tell, so this only limits the
/// work done for it (nested asks inherit the deadline). A lower value would cut work short on a
/// loaded node; a higher one lets stale commands take effect minutes late.
pub const TELL_DEADLINE: Duration = Duration::from_secs(30);

/// Default timeout of an ask, long enough for any reply that needs no external command. A lower
/// value would turn load into `Unknown` outcomes; a higher one would hide a hang.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(10);

/// The sender of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sender {
    /// An actor or task in this process.
    Local,
    /// The peer whose connection carried the message. It may have forwarded it for another peer.
    Peer(Peer),
}

/// The metadata of a message, as its handler sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// When the sender stops waiting. Work started for this message should not outlive it.
    pub deadline: Instant,
    /// The trace that the message belongs to, if any.
    pub trace: Option<TraceContext>,
    /// Fencing tokens of a message that has side effects. The handler must check them.
    pub fence: Option<Fence>,
    /// Idempotency key of a message that the sender may repeat.
    pub request: Option<RequestId>,
    /// The immediate sender.
    pub from: Sender,
    /// Whether the peer says that it forwarded the message. The original sender is then unknown, so
    /// `from` must not be taken as its identity.
    pub is_forwarded: bool,
    pub(crate) role: Role,
}

impl Delivery {
    /// Returns the metadata of a local message that has only a deadline.
    pub(crate) fn local(deadline: Instant) -> Self {
        Self {
            deadline,
            trace: None,
            fence: None,
            request: None,
            from: Sender::Local,
            is_forwarded: false,
            role: Role::Candidate,
        }
    }

    /// Returns the role whose permissions the message has. Local senders may do everything. For a
    /// peer it is the role in its certificate, or the role on whose behalf it forwards the message.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns options for an ask on behalf of this message: the same trace and fencing tokens, and
    /// `timeout` capped at the remaining time. The request id is not inherited, because it
    /// identifies only this message.
    #[must_use]
    pub fn nested_ask_options(&self, timeout: Duration) -> AskOptions {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        AskOptions {
            timeout: timeout.min(remaining),
            trace: self.trace,
            fence: self.fence,
            ..AskOptions::default()
        }
    }
}

/// The metadata that a sender attaches to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AskOptions {
    /// How long to wait for the reply. The receiver sees it as the message's deadline.
    pub timeout: Duration,
    /// The trace that the message belongs to.
    pub trace: Option<TraceContext>,
    /// Fencing tokens.
    pub fence: Option<Fence>,
    /// Idempotency key.
    pub request: Option<RequestId>,
    /// The incarnation that the sender expects the receiver to have.
    pub incarnation: Option<IncarnationId>,
}

impl Default for AskOptions {
    fn default() -> Self {
        Self { timeout: ASK_TIMEOUT, trace: None, fence: None, request: None, incarnation: None }
    }
}

impl AskOptions {
    /// Returns options that set only the timeout.
    #[must_use]
    pub fn within(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    fn has_no_metadata(&self) -> bool {
        self.trace.is_none() && self.fence.is_none() && self.request.is_none()
    }
}

/// The compact form of [`Delivery`] in a mailbox entry. The rarely used fields are boxed.
pub(crate) struct Headers {
    pub(crate) deadline: Option<Instant>,
    pub(crate) extra: Option<Box<Delivery>>,
}

impl Headers {
    /// The headers of a local tell.
    pub(crate) const PLAIN: Self = Self { deadline: None, extra: None };

    /// Returns the headers of a local message that must start before `deadline`.
    pub(crate) fn local(options: &AskOptions, deadline: Instant) -> Self {
        let extra = (!options.has_no_metadata()).then(|| {
            Box::new(Delivery {
                trace: options.trace,
                fence: options.fence,
                request: options.request,
                ..Delivery::local(deadline)
            })
        });
        Self { deadline: Some(deadline), extra }
    }

    /// Returns the headers of a message from a peer.
    pub(crate) fn remote(delivery: Delivery) -> Self {
        Self { deadline: Some(delivery.deadline), extra: Some(Box::new(delivery)) }
    }

    /// Returns a copy for a second delivery attempt.
    pub(crate) fn clone_for_retry(&self) -> Self {
        Self { deadline: self.deadline, extra: self.extra.clone() }
    }
}

/// A deadline, created from an `Instant` or from a `Duration` that starts now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(Instant);

impl Deadline {
    /// Returns the point in time at which the deadline expires.
    #[must_use]
    pub fn instant(self) -> Instant {
        self.0
    }
}

impl From<Instant> for Deadline {
    fn from(at: Instant) -> Self {
        Self(at)
    }
}

impl From<Duration> for Deadline {
    fn from(timeout: Duration) -> Self {
        Self(instant_after(Instant::now(), timeout))
    }
}

/// Returns `start + wait`, capped so that a wait that means "forever" does not overflow.
pub(crate) fn instant_after(start: Instant, wait: Duration) -> Instant {
    /// One year: longer than any real timeout, but far from overflowing `Instant`.
    const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
    start + wait.min(WAIT_MAX)
}
