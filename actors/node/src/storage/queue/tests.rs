//! Tests of the decisions on storage commands.

use gantry_model::config::{DiskLocation, DiskMode};
use gantry_model::ids::InstanceUuid;
use gantry_model::units::MiB;
use tokio::sync::oneshot::error::TryRecvError;
use uuid::Uuid;

use super::*;

fn command(disk: usize, effect: Effect) -> Command {
    let disk = Volume {
        uuid: DiskUuid(Uuid::from_u128(disk as u128)),
        instance: InstanceUuid(Uuid::nil()),
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::Fake,
    };
    Command::on_disk("use", &disk, effect)
}

/// A queue with its own clock, and the releases that it has requested.
struct Driver {
    queue: CommandQueue,
    now: Instant,
    releases: Vec<Release>,
}

impl Driver {
    fn new() -> Self {
        Self { queue: CommandQueue::default(), now: Instant::now(), releases: Vec::new() }
    }

    fn advance(&mut self, time: Duration) {
        self.now += time;
        for event in self.queue.step(self.now) {
            if let Event::Release(release) = event {
                self.releases.push(release);
            }
        }
    }

    fn request(&mut self, command: Command) -> oneshot::Receiver<Admission> {
        let (reply, admission) = oneshot::channel();
        self.queue.push(command, reply);
        self.advance(Duration::ZERO);
        admission
    }

    fn start(&mut self, command: Command) -> Ticket {
        self.request(command).try_recv().expect("it does not wait").expect("it starts")
    }

    fn start_abandoned(&mut self, command: Command) -> Ticket {
        let ticket = self.start(command);
        ticket.abandon();
        ticket
    }

    fn expect_refusal(&mut self, command: Command) -> Refusal {
        self.request(command).try_recv().expect("it does not wait").expect_err("it is refused")
    }

    fn end(&mut self, ticket: Ticket, outcome: Outcome) {
        ticket.finish(outcome);
        drop(ticket);
        self.advance(Duration::ZERO);
    }
}

fn is_waiting(admission: &mut oneshot::Receiver<Admission>) -> bool {
    matches!(admission.try_recv(), Err(TryRecvError::Empty))
}

#[test]
fn a_command_beyond_the_limit_waits_for_a_slot_unless_it_is_in_the_background() {
    let mut driver = Driver::new();
    let mut tickets: Vec<Ticket> =
        (0..COMMANDS_MAX).map(|disk| driver.start(command(disk, Effect::Change))).collect();
    let mut next = driver.request(command(COMMANDS_MAX, Effect::Change));
    assert!(is_waiting(&mut next));
    let _background = driver.start(command(0, Effect::Read).in_background());
    driver.end(tickets.remove(0), Outcome::Succeeded);
    assert!(matches!(next.try_recv(), Ok(Ok(_))));
}

#[test]
fn nothing_overtakes_an_abandoned_change_of_the_same_disk() {
    let mut driver = Driver::new();
    let ticket = driver.start_abandoned(command(1, Effect::Change));
    let mut next = driver.request(command(1, Effect::Read));
    assert!(is_waiting(&mut next));
    let _other_disk = driver.start(command(2, Effect::Change));
    driver.end(ticket, Outcome::Succeeded);
    assert!(matches!(next.try_recv(), Ok(Ok(_))));
}

#[test]
fn a_refusal_says_that_a_stuck_change_may_still_act() {
    let mut driver = Driver::new();
    let _change = driver.start_abandoned(command(1, Effect::Change));
    let _query = driver.start_abandoned(command(2, Effect::Read));
    driver.advance(STUCK_AFTER);
    assert!(driver.expect_refusal(command(1, Effect::Change)).may_still_act);
    assert!(!driver.expect_refusal(command(2, Effect::Read)).may_still_act);
}

#[test]
fn a_silent_backend_refuses_commands_until_it_answers() {
    let mut driver = Driver::new();
    let mut stuck: Vec<Ticket> = (0..=UNANSWERED_MAX)
        .map(|disk| driver.start_abandoned(command(disk, Effect::Read)))
        .collect();
    driver.advance(STUCK_AFTER);
    assert!(!driver.expect_refusal(command(9, Effect::Change)).may_still_act);
    driver.end(stuck.remove(0), Outcome::Succeeded);
    let _started = driver.start(command(9, Effect::Change));
}

#[test]
fn a_few_broken_disks_do_not_disable_the_backend_forever() {
    let mut driver = Driver::new();
    let _stuck: Vec<Ticket> = (0..UNANSWERED_MAX)
        .map(|disk| driver.start_abandoned(command(disk, Effect::Read)))
        .collect();
    driver.advance(STUCK_COUNTS_FOR);
    let _started = driver.start(command(9, Effect::Change));
}

#[test]
fn commands_are_refused_for_a_while_after_their_tool_has_timed_out_repeatedly() {
    let mut driver = Driver::new();
    for disk in 0..UNANSWERED_MAX {
        let ticket = driver.start(command(disk, Effect::Read));
        driver.advance(SLOW_FAILURE_AFTER);
        driver.end(ticket, Outcome::Failed);
    }
    assert_eq!(
        driver.expect_refusal(command(9, Effect::Read)).reason,
        "its last commands have timed out"
    );
    driver.advance(SLOW_FAILURE_COUNTS_FOR);
    let _started = driver.start(command(9, Effect::Read));
}

#[test]
fn a_refused_detachment_is_admitted_when_the_backend_answers_again() {
    let mut driver = Driver::new();
    let stuck = driver.start_abandoned(command(1, Effect::Change));
    driver.advance(STUCK_AFTER);
    driver.expect_refusal(command(1, Effect::Detach));
    let mut release = driver.releases.pop().expect("the disk is to be released");
    assert!(is_waiting(&mut release.admission));
    driver.end(stuck, Outcome::Succeeded);
    assert!(matches!(release.admission.try_recv(), Ok(Ok(_))));
}

#[test]
fn a_later_change_of_the_disk_cancels_its_release() {
    let mut driver = Driver::new();
    let _other_disk = driver.start_abandoned(command(2, Effect::Read));
    let attach = driver.start_abandoned(command(1, Effect::AttachForGuest));
    driver.advance(STUCK_AFTER);
    driver.end(attach, Outcome::Succeeded);
    let mut release = driver.releases.pop().expect("the disk is to be released");
    let _second_start = driver.start(command(1, Effect::AttachForGuest));
    assert!(matches!(release.admission.try_recv(), Err(TryRecvError::Closed)));
}
