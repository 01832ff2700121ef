//! Simulated clients. Each submits one operation at a time through a random machine, like a script.
//!
//! A client has private instances, whose state it tracks. It also works on shared instances, which
//! only the invariants can check.

use std::time::Duration;

use gantry_client::{Client, ClientError};
use gantry_link::sim::SimRng;
use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::messages::JOB_WAIT_MAX;
use gantry_model::opcodes::{
    JobStatus, NewJob, OpCode, OpCommon, OpRequest, RebootType, ReplaceMode, TestNext,
};
use gantry_wire::{AskError, ErrorChain, NotDelivered};
use tokio::sync::watch;

use super::history::{History, Known, OwnInstance, Told};
use crate::{MachineNumber, SimClient, ops};

/// The number of private instances per client.
const OWN: usize = 2;
/// The number of instances that all clients share.
const SHARED: usize = 2;
/// Longest pause between two operations.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Maximum duration of a delay job.
const DELAY_MS_MAX: usize = 4_000;
/// How long a client that got no reply waits before it tries another machine.
const NO_ANSWER_PAUSE: Duration = Duration::from_secs(1);

/// One simulated client.
pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) dice: SimRng,
    /// One connection to each machine.
    pub(super) doors: Vec<SimClient>,
    pub(super) history: History,
    /// Set when the client must not start any more operations.
    pub(super) closing: watch::Receiver<bool>,
    pub(super) own: [OwnInstance; OWN],
    pub(super) n_done: u64,
}

/// An operation on an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Create,
    Startup,
    Shutdown,
    Reboot,
    /// A live migration to the secondary node.
    Migrate,
    /// The instance is stopped, and then started on the secondary node.
    Failover,
    Grow,
    /// Replaces replicas, or converts or moves the disks. This may not suit the disk template.
    ChangeDisks,
    Remove,
}

impl Operation {
    const ALL: [Self; 9] = [
        Self::ChangeDisks,
        Self::Create,
        Self::Startup,
        Self::Shutdown,
        Self::Reboot,
        Self::Migrate,
        Self::Failover,
        Self::Grow,
        Self::Remove,
    ];

    /// Draws an operation that suits the instance's expected state, so that most jobs succeed.
    fn draw(rng: &mut SimRng, known: OwnInstance) -> Self {
        let sensible: &[Self] = match (known.exists, known.is_up) {
            (Known::No, _) => &[Self::Create],
            (Known::Yes, Known::No) => {
                &[Self::Startup, Self::Startup, Self::ChangeDisks, Self::Remove]
            }
            (Known::Yes, Known::Yes) => &[
                Self::ChangeDisks,
                Self::Shutdown,
                Self::Reboot,
                Self::Migrate,
                Self::Failover,
                Self::Grow,
                Self::Remove,
            ],
            _ => &Self::ALL,
        };
        rng.choose(sensible).unwrap_or(Self::Create)
    }

    /// Builds the opcode. A new instance goes on `primary`, and half of the new instances are
    /// mirrored to `other`. Disk changes use `other` as their target.
    fn opcode(
        self,
        name: &str,
        primary: MachineNumber,
        other: MachineNumber,
        rng: &mut SimRng,
    ) -> OpCode {
        match self {
            Self::Create if primary != other && rng.chance(500) => {
                ops::mirrored(ops::create(name, primary), other).into()
            }
            Self::Create => ops::create(name, primary).into(),
            Self::Migrate => ops::migrate(name).into(),
            Self::Failover => ops::failover(name).into(),
            Self::Grow => ops::grow(name).into(),
            Self::ChangeDisks => match rng.below(6) {
                0 => ops::replace_disks(name, ReplaceMode::OnPrimary, other).into(),
                1 => ops::replace_disks(name, ReplaceMode::OnSecondary, other).into(),
                2 => ops::replace_disks(name, ReplaceMode::NewSecondary, other).into(),
                3 => ops::convert(name, Some(other)).into(),
                4 => ops::convert(name, None).into(),
                _ => ops::move_to(name, other).into(),
            },
            Self::Startup => ops::startup(name).into(),
            Self::Shutdown => ops::shutdown(name).into(),
            Self::Reboot => {
                ops::reboot(name, rng.choose(&RebootType::ALL).unwrap_or(RebootType::Hard)).into()
            }
            Self::Remove => ops::remove(name).into(),
        }
    }

    /// Returns the instance's expected state after this operation has ended with `status`.
    fn learn(self, known: OwnInstance, status: JobStatus) -> OwnInstance {
        let maybe = |known| if known == Known::No { Known::No } else { Known::Maybe };
        match (self, status) {
            (_, JobStatus::Canceled) => known,
            (Self::Create | Self::Startup, JobStatus::Success) => {
                OwnInstance { exists: Known::Yes, is_up: Known::Yes }
            }
            (Self::Reboot, JobStatus::Success) => {
                OwnInstance { exists: Known::Yes, is_up: Known::Yes }
            }
            // These operations do not change the admin state.
            (
                Self::Migrate | Self::Failover | Self::Grow | Self::ChangeDisks,
                JobStatus::Success,
            ) => OwnInstance { exists: Known::Yes, ..known },
            (Self::Shutdown, JobStatus::Success) => {
                OwnInstance { exists: Known::Yes, is_up: Known::No }
            }
            (Self::Remove, JobStatus::Success) => OwnInstance::default(),
            // The instance may exist, because one that fails to start is kept.
            (Self::Create, _) => OwnInstance { exists: Known::Maybe, is_up: Known::Maybe },
            // Only a removal deletes an existing instance.
            (Self::Migrate | Self::Failover | Self::Grow | Self::ChangeDisks, _) => known,
            (Self::Startup | Self::Shutdown | Self::Reboot, _) => {
                OwnInstance { exists: known.exists, is_up: maybe(known.exists) }
            }
            (Self::Remove, _) => {
                OwnInstance { exists: maybe(known.exists), is_up: maybe(known.exists) }
            }
        }
    }
}

impl Worker {
    /// Runs operations until `closing` is set. The current operation is always finished.
    pub(super) async fn work(mut self) {
        while !*self.closing.borrow() {
            let pause = self.dice.between(Duration::ZERO, PAUSE_MAX);
            tokio::time::sleep(pause).await;
            self.n_done += 1;
            match self.dice.below(10) {
                0..=5 => self.work_on_own().await,
                6 | 7 => self.work_on_shared().await,
                8 => self.wait_a_moment().await,
                _ => self.change_its_mind().await,
            }
        }
    }

    async fn work_on_own(&mut self) {
        let index = self.dice.below(OWN);
        let name = format!("own{}-{index}", self.number);
        let known = self.own[index];
        let operation = Operation::draw(&mut self.dice, known);
        let primary = self.machine();
        let other = self.machine();
        let op = operation.opcode(&name, primary, other, &mut self.dice);
        let status = match self.submit(op).await {
            Told::Job(job) => self.end_of(job).await,
            Told::Refused => JobStatus::Canceled,
            // The job may still be created and run at any time, so the state is now unknown.
            Told::Nothing => {
                self.own[index] = OwnInstance { exists: Known::Maybe, is_up: Known::Maybe };
                self.history.own(&name, self.own[index]);
                return;
            }
        };
        self.own[index] = operation.learn(known, status);
        self.history.own(&name, self.own[index]);
    }

    async fn work_on_shared(&mut self) {
        let name = format!("shared{}", self.dice.below(SHARED));
        let operation = self.dice.choose(&Operation::ALL).unwrap_or(Operation::Create);
        let primary = self.machine();
        let other = self.machine();
        let op = operation.opcode(&name, primary, other, &mut self.dice);
        if let Told::Job(job) = self.submit(op).await {
            self.end_of(job).await;
        }
    }

    async fn wait_a_moment(&mut self) {
        let duration_ms = u64::try_from(self.dice.below(DELAY_MS_MAX)).unwrap_or_default();
        let machine = self.machine();
        let op: OpCode = match self.dice.below(10) {
            // This is rejected until every Raft member supports the next state level.
            0 => TestNext { note: "simulated".to_owned() }.into(),
            1..=5 => ops::delay(duration_ms).into(),
            _ => ops::delay_on(machine, duration_ms).into(),
        };
        if let Told::Job(job) = self.submit(op).await {
            self.end_of(job).await;
        }
    }

    /// Submits a job and tries to cancel it.
    async fn change_its_mind(&mut self) {
        let name = format!("shared{}", self.dice.below(SHARED));
        let machine = self.machine();
        let Told::Job(job) = self.submit(ops::create(&name, machine).into()).await else { return };
        tokio::time::sleep(self.dice.between(Duration::ZERO, Duration::from_millis(200))).await;
        // The job's final status shows whether the cancellation came in time.
        drop(self.door().cancel_job(job, false).await);
        self.end_of(job).await;
    }

    fn machine(&mut self) -> MachineNumber {
        MachineNumber(1 + self.dice.below(self.doors.len()))
    }

    fn door(&mut self) -> Client {
        let index = self.dice.below(self.doors.len());
        (*self.doors[index]).clone()
    }

    async fn submit(&mut self, op: OpCode) -> Told {
        let marker = format!("client {} operation {}", self.number, self.n_done);
        let common = OpCommon { comment: Some(marker.clone()), ..OpCommon::default() };
        let job = NewJob { ops: vec![OpRequest { op, common }] };
        // Only master candidates accept jobs, and the set of candidates changes.
        let answers = loop {
            let answers = self.door().submit(vec![job.clone()]).await;
            if !answers.as_ref().is_err_and(is_forbidden) {
                break answers;
            }
            tokio::time::sleep(NO_ANSWER_PAUSE).await;
        };
        let reply = match answers.as_deref() {
            Ok([Ok(job)]) => Told::Job(*job),
            Ok([Err(_)]) => Told::Refused,
            Ok(_) | Err(_) => Told::Nothing,
        };
        self.history.submitted(&marker, reply);
        reply
    }

    /// Waits for a job to end, switching to a random machine whenever one does not reply.
    async fn end_of(&mut self, job: JobId) -> JobStatus {
        loop {
            let mut watch = self.door().watch(job);
            loop {
                match watch.next(JOB_WAIT_MAX).await {
                    Ok(Some(change)) if change.status.is_final() => {
                        self.history.ended(job, change.status);
                        return change.status;
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    Err(error) => {
                        if error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity)
                        {
                            let reason = ErrorChain(&error);
                            self.history.wrong(format!("job {job} was forgotten: {reason}"));
                            return JobStatus::Error;
                        }
                        break;
                    }
                }
            }
            tokio::time::sleep(NO_ANSWER_PAUSE).await;
        }
    }
}

fn is_forbidden(error: &ClientError) -> bool {
    matches!(error.ask_error(), Some(AskError::NotDelivered(NotDelivered::Forbidden { .. })))
}
