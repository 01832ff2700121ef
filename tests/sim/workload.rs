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
    InstanceFailover, InstanceMigrate, JobStatus, NewJob, OpCode, OpCommon, OpRequest, RebootType,
    ReplaceMode, TestNext,
};
use gantry_wire::{AskError, ErrorChain, NotDelivered};
use tokio::sync::watch;

use super::history::{Belief, History, PrivateInstance, SubmitOutcome};
use crate::{MachineNumber, SimClient, ops};

/// The number of private instances per client.
const N_PRIVATE_INSTANCES: usize = 2;
/// The number of instances that all clients share.
const N_SHARED_INSTANCES: usize = 2;
/// Longest pause between two operations.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Maximum duration of a delay job.
const DELAY_MS_MAX: usize = 4_000;
/// How long a client that got no reply waits before it tries another machine.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// One simulated client.
pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) rng: SimRng,
    /// One connection to each machine.
    pub(super) clients: Vec<SimClient>,
    pub(super) history: History,
    /// Set when the client must not start any more operations.
    pub(super) closing: watch::Receiver<bool>,
    pub(super) private_instances: [PrivateInstance; N_PRIVATE_INSTANCES],
    /// Whether the instances can run on every node.
    pub(super) has_shared_storage: bool,
    pub(super) n_done: u64,
}

/// An operation on an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Create,
    Startup,
    Shutdown,
    Reboot,
    /// A live migration to another node.
    Migrate,
    /// The cleanup after an interrupted migration.
    CleanUp,
    /// The instance is stopped, and then started on another node.
    Failover,
    Grow,
    /// Replaces replicas, or converts or moves the disks. This may not suit the disk template.
    ChangeDisks,
    Remove,
}

impl Operation {
    /// The operations on instances with local or mirrored disks.
    const ON_LOCAL_STORAGE: [Self; 9] = [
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

    /// The operations on instances with shared storage. Migrations are the most frequent.
    const ON_SHARED_STORAGE: [Self; 12] = [
        Self::Create,
        Self::Startup,
        Self::Startup,
        Self::Shutdown,
        Self::Reboot,
        Self::Failover,
        Self::CleanUp,
        Self::CleanUp,
        Self::Migrate,
        Self::Migrate,
        Self::Migrate,
        Self::Migrate,
    ];

    /// Like [`Self::draw`], for shared storage. A failed migration does not change the expected
    /// state, so a running instance also gets the operations that repair it.
    fn draw_on_shared_storage(rng: &mut SimRng, known: PrivateInstance) -> Self {
        match (known.exists, known.is_up) {
            (Belief::No, _) => Self::Create,
            (Belief::Yes, Belief::No) => Self::Startup,
            _ => rng.choose(&Self::ON_SHARED_STORAGE).unwrap_or(Self::Create),
        }
    }

    /// Draws an operation that suits the instance's expected state, so that most jobs succeed.
    fn draw(rng: &mut SimRng, known: PrivateInstance) -> Self {
        let sensible: &[Self] = match (known.exists, known.is_up) {
            (Belief::No, _) => &[Self::Create],
            (Belief::Yes, Belief::No) => {
                &[Self::Startup, Self::Startup, Self::ChangeDisks, Self::Remove]
            }
            (Belief::Yes, Belief::Yes) => &[
                Self::ChangeDisks,
                Self::Shutdown,
                Self::Reboot,
                Self::Migrate,
                Self::Failover,
                Self::Grow,
                Self::Remove,
            ],
            _ => &Self::ON_LOCAL_STORAGE,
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
            Self::CleanUp => InstanceMigrate { cleanup: true, ..ops::migrate(name) }.into(),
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

    /// Like [`Self::opcode`], for shared storage. `other` is the target of a migration or failover.
    fn opcode_on_shared_storage(
        self,
        name: &str,
        primary: MachineNumber,
        other: MachineNumber,
        rng: &mut SimRng,
    ) -> OpCode {
        let target_node = Some(ops::node_name(other));
        match self {
            Self::Create => ops::create_diskless(name, primary).into(),
            Self::Migrate => InstanceMigrate { target_node, ..ops::migrate(name) }.into(),
            Self::Failover => InstanceFailover { target_node, ..ops::failover(name) }.into(),
            // A cleanup must also be safe if the operator names the wrong node.
            Self::CleanUp if rng.chance(500) => {
                InstanceMigrate { cleanup: true, target_node, ..ops::migrate(name) }.into()
            }
            _ => self.opcode(name, primary, other, rng),
        }
    }

    /// Returns the instance's expected state after this operation has ended with `status`.
    fn expected_state(self, known: PrivateInstance, status: JobStatus) -> PrivateInstance {
        let maybe = |known| if known == Belief::No { Belief::No } else { Belief::Maybe };
        match (self, status) {
            (_, JobStatus::Canceled) => known,
            (Self::Create | Self::Startup, JobStatus::Success) => {
                PrivateInstance { exists: Belief::Yes, is_up: Belief::Yes }
            }
            (Self::Reboot, JobStatus::Success) => {
                PrivateInstance { exists: Belief::Yes, is_up: Belief::Yes }
            }
            // These operations do not change the admin state.
            (
                Self::Migrate | Self::CleanUp | Self::Failover | Self::Grow | Self::ChangeDisks,
                JobStatus::Success,
            ) => PrivateInstance { exists: Belief::Yes, ..known },
            (Self::Shutdown, JobStatus::Success) => {
                PrivateInstance { exists: Belief::Yes, is_up: Belief::No }
            }
            (Self::Remove, JobStatus::Success) => PrivateInstance::default(),
            // The instance may exist, because one that fails to start is kept.
            (Self::Create, _) => PrivateInstance { exists: Belief::Maybe, is_up: Belief::Maybe },
            // Only a removal deletes an existing instance.
            (
                Self::Migrate | Self::CleanUp | Self::Failover | Self::Grow | Self::ChangeDisks,
                _,
            ) => known,
            (Self::Startup | Self::Shutdown | Self::Reboot, _) => {
                PrivateInstance { exists: known.exists, is_up: maybe(known.exists) }
            }
            (Self::Remove, _) => {
                PrivateInstance { exists: maybe(known.exists), is_up: maybe(known.exists) }
            }
        }
    }
}

impl Worker {
    /// Runs operations until `closing` is set. The current operation is always finished.
    pub(super) async fn work(mut self) {
        while !*self.closing.borrow() {
            let pause = self.rng.between(Duration::ZERO, PAUSE_MAX);
            tokio::time::sleep(pause).await;
            self.n_done += 1;
            match self.rng.below(10) {
                0..=5 => self.work_on_private().await,
                6 | 7 => self.work_on_shared().await,
                8 => self.run_delay_job().await,
                _ => self.submit_and_cancel().await,
            }
        }
    }

    async fn work_on_private(&mut self) {
        let index = self.rng.below(N_PRIVATE_INSTANCES);
        let name = format!("own{}-{index}", self.number);
        let known = self.private_instances[index];
        let operation = if self.has_shared_storage {
            Operation::draw_on_shared_storage(&mut self.rng, known)
        } else {
            Operation::draw(&mut self.rng, known)
        };
        let op = self.build_opcode(operation, &name);
        let status = match self.submit(op).await {
            SubmitOutcome::Job(job) => self.wait_for_job(job).await,
            SubmitOutcome::Refused => JobStatus::Canceled,
            // The job may still be created and run at any time, so the state is now unknown.
            SubmitOutcome::NoReply => {
                self.private_instances[index] =
                    PrivateInstance { exists: Belief::Maybe, is_up: Belief::Maybe };
                self.history.record_instance(&name, self.private_instances[index]);
                return;
            }
        };
        self.private_instances[index] = operation.expected_state(known, status);
        self.history.record_instance(&name, self.private_instances[index]);
    }

    async fn work_on_shared(&mut self) {
        let name = format!("shared{}", self.rng.below(N_SHARED_INSTANCES));
        let operations: &[Operation] = if self.has_shared_storage {
            &Operation::ON_SHARED_STORAGE
        } else {
            &Operation::ON_LOCAL_STORAGE
        };
        let operation = self.rng.choose(operations).unwrap_or(Operation::Create);
        let op = self.build_opcode(operation, &name);
        if let SubmitOutcome::Job(job) = self.submit(op).await {
            self.wait_for_job(job).await;
        }
    }

    /// Builds the opcode of an operation, with random nodes.
    fn build_opcode(&mut self, operation: Operation, name: &str) -> OpCode {
        let primary = self.random_machine();
        let other = self.random_machine();
        if self.has_shared_storage {
            operation.opcode_on_shared_storage(name, primary, other, &mut self.rng)
        } else {
            operation.opcode(name, primary, other, &mut self.rng)
        }
    }

    async fn run_delay_job(&mut self) {
        let duration_ms = u64::try_from(self.rng.below(DELAY_MS_MAX)).unwrap_or_default();
        let machine = self.random_machine();
        let op: OpCode = match self.rng.below(10) {
            // This is rejected until every Raft member supports the next state level.
            0 => TestNext { note: "simulated".to_owned() }.into(),
            1..=5 => ops::delay(duration_ms).into(),
            _ => ops::delay_on(machine, duration_ms).into(),
        };
        if let SubmitOutcome::Job(job) = self.submit(op).await {
            self.wait_for_job(job).await;
        }
    }

    /// Submits a job and tries to cancel it.
    async fn submit_and_cancel(&mut self) {
        let name = format!("shared{}", self.rng.below(N_SHARED_INSTANCES));
        let machine = self.random_machine();
        let create = if self.has_shared_storage {
            ops::create_diskless(&name, machine)
        } else {
            ops::create(&name, machine)
        };
        let SubmitOutcome::Job(job) = self.submit(create.into()).await else {
            return;
        };
        tokio::time::sleep(self.rng.between(Duration::ZERO, Duration::from_millis(200))).await;
        // The job's final status shows whether the cancellation came in time.
        drop(self.random_client().cancel_job(job, false).await);
        self.wait_for_job(job).await;
    }

    fn random_machine(&mut self) -> MachineNumber {
        MachineNumber(1 + self.rng.below(self.clients.len()))
    }

    fn random_client(&mut self) -> Client {
        let index = self.rng.below(self.clients.len());
        (*self.clients[index]).clone()
    }

    async fn submit(&mut self, op: OpCode) -> SubmitOutcome {
        let marker = format!("client {} operation {}", self.number, self.n_done);
        let common = OpCommon { comment: Some(marker.clone()), ..OpCommon::default() };
        let job = NewJob { ops: vec![OpRequest { op, common }] };
        // Only master candidates accept jobs, and the set of candidates changes.
        let answers = loop {
            let answers = self.random_client().submit(vec![job.clone()]).await;
            if !answers.as_ref().is_err_and(is_forbidden) {
                break answers;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let reply = match answers.as_deref() {
            Ok([Ok(job)]) => SubmitOutcome::Job(*job),
            Ok([Err(_)]) => SubmitOutcome::Refused,
            Ok(_) | Err(_) => SubmitOutcome::NoReply,
        };
        self.history.record_submission(&marker, reply);
        reply
    }

    /// Waits for a job to end, switching to a random machine whenever one does not reply.
    async fn wait_for_job(&mut self, job: JobId) -> JobStatus {
        loop {
            let mut watch = self.random_client().watch(job);
            loop {
                match watch.next(JOB_WAIT_MAX).await {
                    Ok(Some(change)) if change.status.is_final() => {
                        self.history.record_job_end(job, change.status);
                        return change.status;
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    Err(error) => {
                        if error.fault().is_some_and(|fault| fault.code == FaultCode::UnknownEntity)
                        {
                            let reason = ErrorChain(&error);
                            self.history
                                .record_violation(format!("job {job} was forgotten: {reason}"));
                            return JobStatus::Error;
                        }
                        break;
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn is_forbidden(error: &ClientError) -> bool {
    matches!(error.ask_error(), Some(AskError::NotDelivered(NotDelivered::Forbidden { .. })))
}
