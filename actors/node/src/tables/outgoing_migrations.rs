//! Outgoing migrations, whose futures are parked here between two calls.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{DeadlineHandle, OutgoingMigration, Progress};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The future that sends a guest to its target node.
pub(crate) type MigrationFuture = BoxFuture<'static, Result<(), Fault>>;

/// A migration in progress.
struct ActiveMigration {
    /// Identifies the calls that continue this migration.
    call: (RunEpoch, MigrationStage),
    deadline_handle: DeadlineHandle,
    progress: watch::Receiver<Progress>,
    /// `None` while a call is polling the future.
    future: Option<MigrationFuture>,
}

/// The outgoing migrations, at most one per guest.
#[derive(Default)]
pub(crate) struct OutgoingMigrations(Mutex<BTreeMap<InstanceUuid, ActiveMigration>>);

impl OutgoingMigrations {
    /// Continues the parked migration, or begins one with `start`. Returns its progress if it is
    /// still running when it is time to report or to switch to post-copy.
    pub(crate) async fn advance(
        &self,
        call: &InstanceMigrate,
        start: impl FnOnce(OutgoingMigration) -> MigrationFuture,
    ) -> Result<Option<Progress>, Fault> {
        let instance = call.instance;
        let parked = self.with_map(|migrations| {
            let migration = migrations
                .get_mut(&instance)
                .filter(|migration| migration.call == (call.epoch, call.stage))?;
            Some((migration.future.take()?, migration.progress.clone()))
        });
        let (mut work, mut progress) = parked.unwrap_or_else(|| self.begin(call, start));
        tokio::select! {
            biased;
            sent = &mut work => {
                self.end(instance);
                return sent.map(|()| None);
            }
            Ok(()) = progress.wait_for(|sent| sent.should_switch).map(|seen| seen.map(drop)) => {}
            () = tokio::time::sleep(call.report_after.into()) => {}
        }
        let park = |migration: &mut ActiveMigration| migration.future = Some(work);
        let parked = self.with_map(|migrations| migrations.get_mut(&instance).map(park));
        parked
            .map(|()| Some(*progress.borrow()))
            .ok_or_else(|| Fault::new(FaultCode::Canceled, "another call has ended the migration"))
    }

    fn begin(
        &self,
        call: &InstanceMigrate,
        start: impl FnOnce(OutgoingMigration) -> MigrationFuture,
    ) -> (MigrationFuture, watch::Receiver<Progress>) {
        let handle = DeadlineHandle::default();
        let progress = watch::Sender::new(Progress::default());
        let key = (call.epoch, call.stage);
        let receiver = progress.subscribe();
        let migration = ActiveMigration {
            call: key,
            progress: receiver.clone(),
            deadline_handle: handle,
            future: None,
        };
        let request = OutgoingMigration {
            instance: call.instance,
            epoch: call.epoch,
            live: call.live,
            with_disks: call.with_disks,
            limits: call.limits,
            timeout: migration.deadline_handle.deadline(),
            progress,
        };
        self.with_map(|migrations| migrations.insert(call.instance, migration));
        (start(request), receiver)
    }

    /// Cancels a migration, so that the guest stays here. Returns false if there is none.
    pub(crate) fn cancel(&self, instance: InstanceUuid) -> bool {
        self.with_map(|migrations| {
            migrations.get(&instance).map(|migration| migration.deadline_handle.cancel()).is_some()
        })
    }

    /// Removes a migration, and drops its future outside the lock.
    pub(crate) fn end(&self, instance: InstanceUuid) {
        let ended = self.with_map(|migrations| migrations.remove(&instance));
        drop(ended);
    }

    fn with_map<T>(&self, f: impl FnOnce(&mut BTreeMap<InstanceUuid, ActiveMigration>) -> T) -> T {
        f(&mut self.0.lock())
    }
}
