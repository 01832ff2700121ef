//! Decides when the commands of one backend start, and which ones are refused.
//!
//! A command is *abandoned* if it keeps running after its caller has given up, and *stuck* if that
//! has lasted for a while. Either way it keeps its slot and its place in the order of its disk.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gantry_model::config::Volume;
use gantry_model::ids::DiskUuid;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::command::{
    Admission, Attachment, Command, Effect, Outcome, Progress, Refusal, Release, Ticket,
};

/// How many commands of one backend run at once, and so how many threads or programs it can hang.
/// A value below the number of running jobs would make quick commands wait for slow ones.
const COMMANDS_MAX: usize = 32;

/// Releases start only while fewer commands than this run. A higher value would make jobs wait
/// behind hundreds of releases when a backend recovers.
const RELEASES_MAX: usize = 8;

/// How many commands may wait. Each running job has a few, so only a faulty master exceeds this.
const WAITING_MAX: usize = 1024;

/// The age from which an abandoned or background command is stuck. It must be below the 30 seconds
/// that the master waits for facts, so that a query which has timed out counts at once. A much
/// lower value would report LVM on saturated disks.
const STUCK_AFTER: Duration = Duration::from_secs(25);

/// A command that fails after this long has probably run into a timeout of its tool. It must be
/// below the 20 seconds that `rbd` waits for a monitor.
const SLOW_FAILURE_AFTER: Duration = Duration::from_secs(15);

/// New commands are refused once this many have got no answer, without an answer in between. A
/// lower value would let one broken disk disable the backend; with a higher one, more jobs would
/// hold their slots and locks until they time out.
const UNANSWERED_MAX: usize = 3;

/// How long a stuck command and a slow failure count as unanswered. Afterwards the backend is tried
/// again, because only some of its disks may be broken. The end of a stuck command shows a recovery
/// at once, but after slow failures a longer time would delay it.
const STUCK_COUNTS_FOR: Duration = Duration::from_secs(10 * 60);
const SLOW_FAILURE_COUNTS_FOR: Duration = Duration::from_secs(60);

/// What the actor must do after a step.
#[derive(Debug)]
pub(super) enum Event {
    /// Call [`CommandQueue::step`] again when this command has ended.
    Started(watch::Receiver<Progress>),
    /// Tell the disk's actor its new attachment.
    Attachment(Volume, Attachment),
    /// Pass this to the disk's actor.
    Release(Release),
}

struct Waiting {
    command: Command,
    reply: oneshot::Sender<Admission>,
}

struct Running {
    command: Command,
    started_at: Instant,
    progress: watch::Receiver<Progress>,
}

impl Running {
    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started_at)
    }

    /// A command whose tickets are all gone has ended without an outcome.
    fn has_ended(&self) -> bool {
        self.progress.has_changed().is_err() || self.progress.borrow().outcome.is_some()
    }

    fn is_abandoned(&self) -> bool {
        self.progress.borrow().is_abandoned
    }

    fn is_stuck(&self, now: Instant) -> bool {
        (self.command.is_background || self.is_abandoned()) && self.age(now) >= STUCK_AFTER
    }

    /// Whether `next` must not start yet. Callers keep their own commands in order, so only an
    /// abandoned one can be overtaken. An abandoned query holds back other queries, which would
    /// hang too.
    fn blocks(&self, next: &Command) -> bool {
        self.command.has_subject_of(next)
            && self.is_abandoned()
            && (self.command.effect != Effect::Read || next.effect == Effect::Read)
    }

    fn describe(&self, now: Instant) -> String {
        format!("it has been trying to {} for {} s", self.command, self.age(now).as_secs())
    }
}

enum Decision {
    Start,
    Wait,
    Refuse(Refusal),
}

/// The panics of a backend since the node has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Panics {
    pub(super) count: u64,
    pub(super) last_at: Instant,
    pub(super) last_message: String,
}

/// The running and waiting commands of one backend.
#[derive(Default)]
pub(super) struct CommandQueue {
    /// The oldest command comes first.
    running: Vec<Running>,
    waiting: VecDeque<Waiting>,
    /// They wait until the backend works again, however long that takes.
    releases: BTreeMap<DiskUuid, Waiting>,
    /// When the backend last answered a command. Background commands do not count, because many
    /// backends answer them without asking their servers.
    answered_at: Option<Instant>,
    /// The times of the latest slow failures since that answer.
    slow_failures: VecDeque<Instant>,
    panics: Option<Panics>,
}

impl CommandQueue {
    /// Adds a request. The next [`Self::step`] decides on it.
    pub(super) fn push(&mut self, command: Command, reply: oneshot::Sender<Admission>) {
        self.waiting.push_back(Waiting { command, reply });
    }

    /// Forgets the commands that have ended, and answers every request that need not wait.
    pub(super) fn step(&mut self, now: Instant) -> Vec<Event> {
        let mut events = Vec::new();
        for running in std::mem::take(&mut self.running) {
            if running.has_ended() {
                self.record_end(running, now, &mut events);
            } else {
                self.running.push(running);
            }
        }
        for waiting in std::mem::take(&mut self.waiting) {
            if waiting.reply.is_closed() {
                self.record_skipped(waiting.command, &mut events);
                continue;
            }
            match self.decide(&waiting.command, now) {
                Decision::Start => self.start(waiting, now, &mut events),
                Decision::Wait => self.waiting.push_back(waiting),
                Decision::Refuse(refusal) => {
                    let _unwanted = waiting.reply.send(Err(refusal));
                    self.record_skipped(waiting.command, &mut events);
                }
            }
        }
        self.start_releases(now, &mut events);
        events
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.releases.is_empty()
    }

    pub(super) fn running_commands(&self) -> Vec<watch::Receiver<Progress>> {
        self.running.iter().map(|running| running.progress.clone()).collect()
    }

    pub(super) fn panics(&self) -> Option<&Panics> {
        self.panics.as_ref()
    }

    /// Says since when the backend has not answered, and what is stuck. `None` if it answers.
    pub(super) fn describe_silence(&self, now: Instant) -> Option<String> {
        let mut stuck = self.running.iter().filter(|running| running.is_stuck(now));
        let Some(oldest) = stuck.next() else {
            return self.is_unresponsive(now).then(|| "its last commands have timed out".into());
        };
        Some(match stuck.count() {
            0 => oldest.describe(now),
            n_others => format!("{}, and {n_others} more command(s) hang", oldest.describe(now)),
        })
    }

    pub(super) fn is_stuck_in_background(&self, now: Instant) -> bool {
        self.running.iter().any(|running| running.command.is_background && running.is_stuck(now))
    }

    /// The commands that occupy a slot.
    fn in_slots(&self) -> impl Iterator<Item = &Running> {
        self.running.iter().filter(|running| !running.command.is_background)
    }

    fn is_unresponsive(&self, now: Instant) -> bool {
        let stuck: Vec<&Running> =
            self.in_slots().filter(|running| running.is_stuck(now)).collect();
        let unanswered = stuck.iter().filter(|running| {
            Some(running.started_at) >= self.answered_at && running.age(now) < STUCK_COUNTS_FOR
        });
        let slow_failures = self.slow_failures.iter().filter(|failed_at| {
            now.saturating_duration_since(**failed_at) < SLOW_FAILURE_COUNTS_FOR
        });
        stuck.len() >= COMMANDS_MAX || unanswered.count() + slow_failures.count() >= UNANSWERED_MAX
    }

    fn decide(&self, command: &Command, now: Instant) -> Decision {
        let blockers: Vec<&Running> =
            self.running.iter().filter(|running| running.blocks(command)).collect();
        let may_still_act = blockers.iter().any(|running| running.command.effect != Effect::Read);
        let refuse = |reason: String| Decision::Refuse(Refusal { reason, may_still_act });
        if let Some(stuck) = blockers.iter().find(|running| running.is_stuck(now)) {
            return refuse(stuck.describe(now));
        }
        if command.is_background {
            return if blockers.is_empty() { Decision::Start } else { Decision::Wait };
        }
        if self.is_unresponsive(now)
            && let Some(reason) = self.describe_silence(now)
        {
            return refuse(reason);
        }
        if blockers.is_empty() && self.in_slots().count() < COMMANDS_MAX {
            Decision::Start
        } else if self.waiting.len() < WAITING_MAX {
            Decision::Wait
        } else {
            refuse(format!("{WAITING_MAX} other commands are waiting"))
        }
    }

    fn start(&mut self, waiting: Waiting, now: Instant, events: &mut Vec<Event>) {
        let Waiting { command, reply } = waiting;
        if command.effect != Effect::Read
            && let Some(disk) = &command.disk
        {
            self.releases.remove(&disk.uuid);
        }
        let (ticket, progress) = Ticket::new();
        if command.effect == Effect::Release {
            // No call waits for a release, so later commands must be kept behind it.
            ticket.abandon();
        }
        // If the caller has just given up, the ticket is dropped and the command ends at once.
        let _unwanted = reply.send(Ok(ticket));
        events.push(Event::Started(progress.clone()));
        self.running.push(Running { command, started_at: now, progress });
    }

    fn start_releases(&mut self, now: Instant, events: &mut Vec<Event>) {
        if self.releases.is_empty() || self.describe_silence(now).is_some() {
            return;
        }
        for (disk, release) in std::mem::take(&mut self.releases) {
            if release.reply.is_closed() {
                continue;
            }
            let is_disk_busy =
                self.running.iter().any(|running| running.command.has_subject_of(&release.command));
            if is_disk_busy || self.in_slots().count() >= RELEASES_MAX {
                self.releases.insert(disk, release);
            } else {
                self.start(release, now, events);
            }
        }
    }

    fn record_end(&mut self, running: Running, now: Instant, events: &mut Vec<Event>) {
        let Progress { is_abandoned, outcome } = running.progress.borrow().clone();
        let Some(outcome) = outcome else { return self.record_skipped(running.command, events) };
        self.record_health(&running, &outcome, now);
        let Command { disk: Some(disk), effect, .. } = running.command else { return };
        let has_succeeded = outcome == Outcome::Succeeded;
        let attachment = match effect {
            Effect::AttachForGuest if is_abandoned => return self.release(disk, effect, events),
            Effect::Detach if is_abandoned && !has_succeeded => {
                return self.release(disk, effect, events);
            }
            Effect::Read | Effect::Change => return,
            Effect::Set(attachment) => attachment,
            Effect::AttachForGuest => Attachment::Attached,
            Effect::Detach | Effect::Release => Attachment::Detached,
        };
        if has_succeeded {
            events.push(Event::Attachment(disk, attachment));
        }
    }

    fn record_health(&mut self, running: &Running, outcome: &Outcome, now: Instant) {
        let is_slow = running.command.has_timeout && running.age(now) >= SLOW_FAILURE_AFTER;
        match outcome {
            Outcome::Panicked(message) => {
                let count = self.panics.as_ref().map_or(0, |panics| panics.count) + 1;
                self.panics = Some(Panics { count, last_at: now, last_message: message.clone() });
            }
            _ if running.command.is_background => {}
            Outcome::Failed if is_slow => {
                self.slow_failures.push_front(now);
                self.slow_failures.truncate(UNANSWERED_MAX);
            }
            Outcome::Succeeded | Outcome::Failed => {
                self.answered_at = Some(now);
                self.slow_failures.clear();
            }
        }
    }

    /// Handles a command that never ran.
    fn record_skipped(&mut self, command: Command, events: &mut Vec<Event>) {
        if let Command { disk: Some(disk), effect: Effect::Detach, .. } = command {
            self.release(disk, Effect::Detach, events);
        }
    }

    /// Queues the release of a disk. It is queued here, and not by the disk's actor, so that no
    /// later change of the disk can slip in unnoticed.
    fn release(&mut self, disk: Volume, cause: Effect, events: &mut Vec<Event>) {
        let undoes_attach = cause == Effect::AttachForGuest;
        // A request to detach the disk holds even if the disk was in use before the attachment.
        if undoes_attach && self.releases.contains_key(&disk.uuid) {
            return;
        }
        let command = Command::on_disk("release", &disk, Effect::Release).without_timeout();
        let (reply, admission) = oneshot::channel();
        self.releases.insert(disk.uuid, Waiting { command, reply });
        events.push(Event::Release(Release { disk, admission, undoes_attach }));
    }
}

#[cfg(test)]
mod tests;
