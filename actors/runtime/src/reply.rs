//! Replies to asks: the handler holds a [`Reply`], the asker an [`Ask`], and they share a slot.
//!
//! The slot records whether the message is queued, started or finished. Whatever ends the ask (the
//! handler, the asker's timer, a panic or a stop) can therefore report the correct outcome.
//! Dropping an ask does not remove its message from the queue; only an expired deadline does.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_link::Responder;
use gantry_wire::{AskError, CodecError, ErrorChain, NotDelivered};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

use crate::platform::NodeRunState;

const QUEUED: u8 = 0;
const STARTED: u8 = 1;
const ENDED: u8 = 2;

/// The state shared by a local [`Reply`] and its [`Ask`].
pub(crate) struct Slot<R> {
    stage: AtomicU8,
    asker_waits: AtomicBool,
    state: Mutex<SlotState<R>>,
}

struct SlotState<R> {
    answer: Option<Result<R, AskError>>,
    waker: Option<Waker>,
}

impl<R> Slot<R> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            stage: AtomicU8::new(QUEUED),
            asker_waits: AtomicBool::new(true),
            state: Mutex::new(SlotState { answer: None, waker: None }),
        })
    }

    fn advance(&self, from: u8, to: u8) -> bool {
        self.stage.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn resolve(&self, answer: Result<R, AskError>) {
        let waker = {
            let mut state = self.state.lock();
            state.answer = Some(answer);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A one-shot handle for answering an ask. For a tell, it discards the answer.
///
/// If it is dropped without sending, the ask fails with `AskError::Unknown`.
#[must_use = "dropping a reply tells the asker that the outcome is unknown"]
pub struct Reply<R: Send + 'static> {
    target: ReplyTarget<R>,
}

/// Where a reply is sent.
enum ReplyTarget<R> {
    /// Nowhere: the message is a tell or has already been answered.
    Sink,
    Local(Arc<Slot<R>>),
    /// Boxed to keep mailbox entries small, because most have no reply target or a local one.
    Remote(Box<RemoteTarget<R>>),
}

/// The reply target of an ask from another node. The handler writes directly to the link's queue,
/// without a slot, future or task in between.
pub(crate) struct RemoteTarget<R> {
    pub(crate) answer: Responder,
    pub(crate) encode: fn(&R) -> Result<Bytes, CodecError>,
    /// Set in simulations. A crashed node must send nothing, not even errors for dropped replies.
    pub(crate) run_state: Option<Arc<NodeRunState>>,
}

impl<R> RemoteTarget<R> {
    fn send(self, result: Result<R, AskError>) {
        let Self { answer, encode, run_state } = self;
        if run_state.is_some_and(|run_state| run_state.is_crashed()) {
            return answer.discard();
        }
        answer.send(result.and_then(|value| encode(&value).map_err(unencodable_answer)));
    }
}

/// The message may have taken effect; only its reply cannot be encoded.
fn unencodable_answer(error: CodecError) -> AskError {
    AskError::Unknown(format!("its answer cannot be sent: {}", ErrorChain(&error)))
}

impl<R: Send + 'static> Reply<R> {
    /// Returns a reply handle that discards the answer, as for a tell.
    pub fn sink() -> Self {
        Self { target: ReplyTarget::Sink }
    }

    pub(crate) fn local(slot: Arc<Slot<R>>) -> Self {
        Self { target: ReplyTarget::Local(slot) }
    }

    pub(crate) fn remote(target: RemoteTarget<R>) -> Self {
        Self { target: ReplyTarget::Remote(Box::new(target)) }
    }

    /// Returns the link's reply channel after a mailbox has rejected the message.
    pub(crate) fn into_responder(mut self) -> Option<Responder> {
        match self.take() {
            ReplyTarget::Remote(target) => Some(target.answer),
            ReplyTarget::Local(_) | ReplyTarget::Sink => None,
        }
    }

    fn take(&mut self) -> ReplyTarget<R> {
        std::mem::replace(&mut self.target, ReplyTarget::Sink)
    }

    /// Sends the answer to the asker.
    pub fn send(mut self, value: R) {
        match self.take() {
            ReplyTarget::Sink => {}
            ReplyTarget::Local(slot) => {
                slot.stage.store(ENDED, Ordering::Release);
                slot.resolve(Ok(value));
            }
            ReplyTarget::Remote(target) => target.send(Ok(value)),
        }
    }

    /// Ends the ask with `error`, for a handler that passes messages on and knows their outcome.
    pub(crate) fn fail(mut self, error: AskError) {
        match self.take() {
            ReplyTarget::Sink => {}
            ReplyTarget::Local(slot) => {
                slot.stage.store(ENDED, Ordering::Release);
                slot.resolve(Err(error));
            }
            ReplyTarget::Remote(target) => target.send(Err(error)),
        }
    }

    /// Whether the asker is still waiting for the answer.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        match &self.target {
            ReplyTarget::Sink => false,
            ReplyTarget::Local(slot) => slot.asker_waits.load(Ordering::Acquire),
            ReplyTarget::Remote(target) => target.answer.is_awaited(),
        }
    }

    /// Marks the message as started. Returns `false` if it has expired, and tells the asker so.
    pub(crate) fn begin(&mut self, now: Instant, deadline: Option<Instant>) -> bool {
        let is_expired = deadline.is_some_and(|deadline| now >= deadline);
        let has_started = !is_expired
            && match &self.target {
                ReplyTarget::Sink => return true,
                ReplyTarget::Local(slot) => slot.advance(QUEUED, STARTED),
                ReplyTarget::Remote(target) => target.answer.begin(),
            };
        if !has_started {
            self.fail_not_started("its deadline passed in the queue");
        }
        has_started
    }

    /// Fails the ask with `NotStarted`.
    fn fail_not_started(&mut self, reason: &str) {
        let not_started = || Err(AskError::NotStarted(reason.to_owned()));
        match self.take() {
            ReplyTarget::Sink => {}
            ReplyTarget::Local(slot) if slot.advance(QUEUED, ENDED) => slot.resolve(not_started()),
            // The asker has already timed out with the same outcome.
            ReplyTarget::Local(_) => {}
            ReplyTarget::Remote(target) => target.send(not_started()),
        }
    }
}

impl<R: Send + 'static> Drop for Reply<R> {
    fn drop(&mut self) {
        let target = self.take();
        let has_started = match &target {
            ReplyTarget::Sink => return,
            ReplyTarget::Local(slot) => slot.stage.load(Ordering::Acquire) != QUEUED,
            ReplyTarget::Remote(target) => target.answer.has_started(),
        };
        if !has_started {
            self.target = target;
            let reason =
                drop_reason().unwrap_or_else(|| "the actor stopped before its turn".into());
            self.fail_not_started(&reason);
        } else if std::thread::panicking() && is_in_turn() {
            // The panic message is not available while unwinding, so `catch` sends the error later.
            UNANSWERED.with_borrow_mut(|list| list.push(Box::new(target)));
        } else {
            let reason = drop_reason().unwrap_or_else(|| "handler ended without an answer".into());
            Box::new(target).fail_unknown(reason);
        }
    }
}

impl<R: Send + 'static> std::fmt::Debug for Reply<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reply").field("wanted", &self.is_wanted()).finish()
    }
}

/// A reply target with the reply type erased.
trait Unanswered {
    fn fail_unknown(self: Box<Self>, reason: String);
}

impl<R> Unanswered for ReplyTarget<R> {
    fn fail_unknown(self: Box<Self>, reason: String) {
        let unknown = Err(AskError::Unknown(reason));
        match *self {
            Self::Sink => {}
            Self::Local(slot) => {
                slot.stage.store(ENDED, Ordering::Release);
                slot.resolve(unknown);
            }
            Self::Remote(target) => target.send(unknown),
        }
    }
}

thread_local! {
    /// Replies that were dropped while a panic unwinds through a turn on this thread.
    static UNANSWERED: RefCell<Vec<Box<dyn Unanswered>>> = const { RefCell::new(Vec::new()) };
    /// The reason to report for replies that are dropped right now.
    static DROP_REASON: RefCell<Option<String>> = const { RefCell::new(None) };
    static TURN_DEPTH: Cell<u32> = const { Cell::new(0) };
}

fn drop_reason() -> Option<String> {
    DROP_REASON.try_with(|reason| reason.borrow().clone()).ok().flatten()
}

fn is_in_turn() -> bool {
    TURN_DEPTH.try_with(|turns| turns.get() > 0).unwrap_or(false)
}

/// Runs `f`. Replies that are dropped meanwhile report `reason` to their askers.
pub(crate) fn with_drop_reason<T>(reason: &str, f: impl FnOnce() -> T) -> T {
    /// Restores the previous reason, even if `f` panics.
    struct Restore(Option<String>);
    impl Drop for Restore {
        fn drop(&mut self) {
            DROP_REASON.set(self.0.take());
        }
    }
    let _restore = Restore(DROP_REASON.replace(Some(reason.to_owned())));
    f()
}

/// A panic caught by [`catch`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Panic {
    /// The message of the panic, truncated if it is long.
    pub(crate) text: String,
}

/// Runs actor code and turns a panic into an error, which is also sent to the affected askers.
pub(crate) fn catch<T>(f: impl FnOnce() -> T) -> Result<T, Panic> {
    TURN_DEPTH.set(TURN_DEPTH.get() + 1);
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(f));
    TURN_DEPTH.set(TURN_DEPTH.get() - 1);
    outcome.map_err(report_panic)
}

#[cold]
fn report_panic(payload: Box<dyn std::any::Any + Send>) -> Panic {
    let text = panic_text(payload.as_ref());
    // The payload's destructor may panic too. There is nobody to report that panic to.
    drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| drop(payload))));
    for target in UNANSWERED.take() {
        target.fail_unknown(format!("the handler panicked: {text}"));
    }
    Panic { text }
}

fn panic_text(payload: &(dyn std::any::Any + Send)) -> String {
    /// Maximum length of a panic message. It goes to every asker and into the log, which a large
    /// structure printed by an assertion would flood. A lower value would cut ordinary messages.
    const TEXT_BYTES_MAX: usize = 1024;
    let text = payload
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no text");
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// A pending ask, which resolves to the reply or to an [`AskError`].
///
/// The message has already been sent, so polling only waits. Dropping the future does not cancel
/// the message.
#[must_use = "the answer is lost unless this is awaited"]
pub struct Ask<R: Send + 'static>(AskState<R>);

/// Decodes a reply.
type Decode<R> = fn(&[u8]) -> Result<R, AskError>;

enum AskState<R> {
    Failed(AskError),
    Local(LocalAsk<R>),
    /// The link's future for the encoded reply, and its decoder.
    Remote(BoxFuture<'static, Result<Bytes, AskError>>, Decode<R>),
    Done,
}

struct LocalAsk<R> {
    slot: Arc<Slot<R>>,
    deadline: Instant,
    timer: AskTimer,
}

/// The timer of a local ask. It is armed only after one yield, because most replies have arrived by
/// then and arming a timer costs more than all the rest of the ask.
enum AskTimer {
    Unpolled,
    Yielded,
    Armed(Pin<Box<Sleep>>),
}

impl<R: Send + 'static> Ask<R> {
    pub(crate) fn failed(error: impl Into<AskError>) -> Self {
        Self(AskState::Failed(error.into()))
    }

    pub(crate) fn local(slot: Arc<Slot<R>>, deadline: Instant) -> Self {
        Self(AskState::Local(LocalAsk { slot, deadline, timer: AskTimer::Unpolled }))
    }

    pub(crate) fn remote(
        answer: BoxFuture<'static, Result<Bytes, AskError>>,
        decode: Decode<R>,
    ) -> Self {
        Self(AskState::Remote(answer, decode))
    }

    /// Returns the error if the message was rejected immediately.
    #[must_use]
    pub fn immediate_error(&self) -> Option<&NotDelivered> {
        match &self.0 {
            AskState::Failed(AskError::NotDelivered(error)) => Some(error),
            _ => None,
        }
    }
}

impl<R: Send + 'static> Unpin for Ask<R> {}

impl<R: Send + 'static> Future for Ask<R> {
    type Output = Result<R, AskError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let answer = match &mut this.0 {
            AskState::Local(ask) => std::task::ready!(ask.poll(cx)),
            AskState::Remote(answer, decode) => {
                std::task::ready!(answer.as_mut().poll(cx)).and_then(|body| decode(&body))
            }
            AskState::Failed(error) => Err(error.clone()),
            AskState::Done => Err(AskError::Unknown("polled after it was answered".into())),
        };
        this.0 = AskState::Done;
        Poll::Ready(answer)
    }
}

impl<R> LocalAsk<R> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<R, AskError>> {
        if matches!(self.timer, AskTimer::Unpolled) {
            self.timer = AskTimer::Yielded;
            // Yield once. The task wakes itself, so there is no need to register the waker yet.
            if self.slot.stage.load(Ordering::Acquire) != ENDED {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        if let Some(answer) = self.take_or_register(cx) {
            return Poll::Ready(answer);
        }
        match &mut self.timer {
            AskTimer::Unpolled | AskTimer::Yielded => {
                self.timer = AskTimer::Armed(Box::pin(tokio::time::sleep_until(self.deadline)));
            }
            AskTimer::Armed(_) => {}
        }
        let AskTimer::Armed(timer) = &mut self.timer else { return Poll::Pending };
        std::task::ready!(timer.as_mut().poll(cx));
        Poll::Ready(self.time_out())
    }

    fn take_or_register(&self, cx: &Context<'_>) -> Option<Result<R, AskError>> {
        let mut state = self.slot.state.lock();
        if let Some(answer) = state.answer.take() {
            return Some(answer);
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        None
    }

    /// Returns the outcome after the deadline, which depends on whether the message had started.
    fn time_out(&self) -> Result<R, AskError> {
        self.slot.asker_waits.store(false, Ordering::Release);
        if self.slot.advance(QUEUED, ENDED) {
            return Err(AskError::NotStarted("its deadline passed in the queue".into()));
        }
        let mut state = self.slot.state.lock();
        let timed_out = || Err(AskError::Unknown("no answer before the deadline".into()));
        state.answer.take().unwrap_or_else(timed_out)
    }
}

impl<R> Drop for LocalAsk<R> {
    fn drop(&mut self) {
        self.slot.asker_waits.store(false, Ordering::Release);
    }
}
