//! Takes one guest through its steps, and has it verify its data after each.

use std::time::Duration;

use gantry_model::names::RepositoryName;
use gantry_model::opcodes::{
    BackupCreate, BackupRestoreDisks, Compression, InstanceFailover, InstanceGrowDisk,
    InstanceMigrate, InstanceMove, InstanceRemoveSnapshot, InstanceRevertSnapshot,
    InstanceShutdown, InstanceStartup, InstanceTakeSnapshot, Operation,
};
use gantry_model::params::HypervisorKind;
use gantry_model::units::{MiB, Millis, Seconds};
use tokio::time::{Instant, sleep};

use super::{discard_guest, fencing};
use crate::guest::{Expected, Guest};
use crate::outcome::{Check, Failure, Measurements, Omission, Outcome, Problem, Subject};
use crate::plan::{GuestTrial, Step, can_fail_over};
use crate::session::Session;
use crate::site::Number;

/// One extent of LVM.
const GROWTH: MiB = MiB(4);

/// How often a guest is asked whether it sees the new size of its disk.
const SIZE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A guest gets no time to shut down, so only what it has flushed can survive.
const KILL: Seconds = Seconds(Millis(0));

/// Returns whether all steps have passed.
pub(super) async fn run(session: &Session<'_>, trial: &GuestTrial) -> bool {
    let number = session.next_guest_number();
    let is_protected = trial.steps.contains(&Step::Fence);
    let mut guest = Guest::create(session, number, trial.placement, None, is_protected).await;
    let checks = trial.checks();
    let mut has_passed = true;
    for (index, (step, &(check, subject))) in trial.steps.iter().zip(&checks).enumerate() {
        let result = match &mut guest {
            Ok(guest) => Steps { session, guest }.run(*step).await,
            Err(failure) => Err(failure.clone()),
        };
        has_passed = result.is_ok();
        session.record(Outcome::from_result(check, subject, result)).await;
        if !has_passed {
            skip(session, &checks[index + 1..]).await;
            break;
        }
    }
    discard_guest(session, number).await;
    has_passed
}

pub(super) async fn skip(session: &Session<'_>, checks: &[(Check, Subject)]) {
    for &(check, subject) in checks {
        session.record(Outcome::skipped(check, subject, Omission::EarlierFailure)).await;
    }
}

struct Steps<'a, 'b> {
    session: &'a Session<'a>,
    guest: &'a mut Guest<'b>,
}

/// The result of an opcode, and how long its job took.
struct Timed<T> {
    output: T,
    seconds: f64,
}

fn took(job_seconds: f64) -> Measurements {
    Measurements { job_seconds: Some(job_seconds), ..Measurements::default() }
}

impl Steps<'_, '_> {
    async fn run(&mut self, step: Step) -> Result<Measurements, Failure> {
        match step {
            Step::Write => self.write().await,
            Step::Grow => self.grow().await,
            Step::Migrate(node) | Step::ChangeProcessor(node) => self.migrate(node).await,
            Step::Kill => self.kill().await,
            Step::Failover(node) => self.fail_over(node).await,
            Step::Snapshot => self.snapshot().await,
            Step::Backup(number) => {
                self.back_up(&self.session.site.repositories[number.0].name).await
            }
            Step::Fence => fencing::test(self.session, self.guest).await.map(took),
        }
    }

    async fn execute<O: Operation>(&self, op: O) -> Result<Timed<O::Output>, Failure> {
        let started_at = Instant::now();
        let output = self.session.cluster.execute(op).await?;
        Ok(Timed { output, seconds: started_at.elapsed().as_secs_f64() })
    }

    /// Only a KVM guest sees a new size at once, and can be captured on every storage as it runs.
    fn is_kvm(&self) -> bool {
        self.guest.placement.hypervisor == HypervisorKind::Kvm
    }

    async fn write(&mut self) -> Result<Measurements, Failure> {
        let write_time = self.guest.fill().await?;
        let read_time = self.verify_running().await?;
        let rate = |time: Duration| self.session.data_size.0 as f64 / time.as_secs_f64().max(1e-6);
        Ok(Measurements {
            write_mib_per_second: Some(rate(write_time)),
            read_mib_per_second: Some(rate(read_time)),
            ..Measurements::default()
        })
    }

    /// Verifies a guest that must not have restarted. It remembers its latest block itself.
    async fn verify_running(&mut self) -> Result<Duration, Failure> {
        let expected = self.guest.expect_from_now().await?;
        self.guest.verify(&expected).await
    }

    async fn grow(&mut self) -> Result<Measurements, Failure> {
        let op = InstanceGrowDisk::new(self.guest.name.clone(), 0, GROWTH);
        let job = self.execute(InstanceGrowDisk { ignore_ipolicy: true, ..op }).await?;
        let expected_kib = (self.guest.layout.disk_size.0 + GROWTH.0) * 1024;
        let deadline = Instant::now() + self.session.timeout;
        while self.is_kvm() && self.guest.ask("size").await?.parse().unwrap_or(0) < expected_kib {
            if Instant::now() > deadline {
                return Err(Problem::NotGrown.into());
            }
            sleep(SIZE_POLL_INTERVAL).await;
        }
        self.verify_running().await?;
        Ok(took(job.seconds))
    }

    async fn migrate(&mut self, node: Number) -> Result<Measurements, Failure> {
        let instance_name = self.guest.name.clone();
        let target_node = self.session.site.node(node).name.clone();
        let storage = self.guest.placement.storage;
        let job = if can_fail_over(storage) {
            let target_node = (!storage.is_mirrored()).then_some(target_node);
            let op = InstanceMigrate::new(instance_name);
            self.execute(InstanceMigrate { target_node, ignore_ipolicy: true, ..op }).await?
        } else {
            let op = InstanceMove {
                instance_name,
                target_node,
                live: true,
                compress: Compression::None,
                shutdown_timeout: KILL,
                ignore_ipolicy: true,
            };
            self.execute(op).await?
        };
        self.verify_running().await?;
        Ok(took(job.seconds))
    }

    async fn stop(&mut self) -> Result<(), Failure> {
        let op = InstanceShutdown::new(self.guest.name.clone());
        self.execute(InstanceShutdown { timeout: KILL, ..op }).await.map(drop)
    }

    async fn start_and_verify(&mut self, expected: &Expected) -> Result<(), Failure> {
        self.execute(InstanceStartup::new(self.guest.name.clone())).await?;
        self.guest.await_boot().await?;
        self.guest.verify(expected).await.map(drop)
    }

    async fn kill(&mut self) -> Result<Measurements, Failure> {
        let expected = self.guest.expect_from_now().await?;
        self.stop().await?;
        self.start_and_verify(&expected).await?;
        Ok(Measurements::default())
    }

    async fn fail_over(&mut self, node: Number) -> Result<Measurements, Failure> {
        let expected = self.guest.expect_from_now().await?;
        let target = self.session.site.node(node).name.clone();
        let op = InstanceFailover {
            target_node: (!self.guest.placement.storage.is_mirrored()).then_some(target),
            shutdown_timeout: KILL,
            ignore_ipolicy: true,
            ..InstanceFailover::new(self.guest.name.clone())
        };
        let job = self.execute(op).await?;
        self.guest.await_boot().await?;
        self.guest.verify(&expected).await?;
        Ok(took(job.seconds))
    }

    /// Runs an opcode that captures the disk, and then overwrites all data. Returns what the
    /// capture must contain.
    async fn capture<O: Operation>(
        &mut self,
        op: O,
    ) -> Result<(Timed<O::Output>, Expected), Failure> {
        let before = self.guest.expect_from_now().await?;
        if !self.is_kvm() {
            self.stop().await?;
        }
        let job = self.execute(op).await?;
        if !self.is_kvm() {
            self.start_and_verify(&before).await?;
        }
        let blocks = *before.blocks.start()..=self.guest.latest_block().await?;
        self.guest.fill().await?;
        Ok((job, Expected { blocks, ..before }))
    }

    async fn snapshot(&mut self) -> Result<Measurements, Failure> {
        let name = self.guest.name.clone();
        let take = InstanceTakeSnapshot {
            instance_name: name.clone(),
            snapshot_name: None,
            scheduled: false,
            with_memory: false,
        };
        let (snapshot, expected) = self.capture(take).await?;
        self.stop().await?;
        let revert = InstanceRevertSnapshot {
            instance_name: name.clone(),
            snapshot_name: snapshot.output.clone(),
            without_memory: false,
        };
        let revert = self.execute(revert).await?;
        self.start_and_verify(&expected).await?;
        let remove = InstanceRemoveSnapshot {
            instance_name: name,
            snapshot_name: snapshot.output,
            ignore_failures: false,
            scheduled: false,
        };
        self.execute(remove).await?;
        Ok(Measurements { restore_seconds: Some(revert.seconds), ..took(snapshot.seconds) })
    }

    /// Restores the second of two backups, because that one is incremental.
    async fn back_up(&mut self, repository: &RepositoryName) -> Result<Measurements, Failure> {
        let create = BackupCreate {
            instance_name: self.guest.name.clone(),
            repository: Some(repository.clone()),
            full: false,
            protect: false,
        };
        let (first, _) = self.capture(create.clone()).await?;
        let (second, expected) = self.capture(create).await?;
        self.stop().await?;
        let restore = BackupRestoreDisks {
            instance_name: self.guest.name.clone(),
            repository: Some(repository.clone()),
            source: None,
            backup: Some(second.output),
            disks: Vec::new(),
        };
        let restore = self.execute(restore).await?;
        self.start_and_verify(&expected).await?;
        Ok(Measurements { restore_seconds: Some(restore.seconds), ..took(first.seconds) })
    }
}
