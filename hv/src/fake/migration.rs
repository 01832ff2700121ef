//! Live migration of fake guests: the source, the target and the handover between them.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{CallOutcome, Recovery};
use gantry_model::rpc::facts::{CompatibleVersions, MovableGuest};

use super::hypervisor::{FakeHypervisor, VERSION, check_disks, check_spec, guest_report};
use super::store::{FakeEffect, FakeGuest, LockedStore, Shutdown};
use crate::contract::epoch::{outcome_for_other_epoch, unknown_outcome};
use crate::contract::migration::{
    DirectSwitchover, Endpoint, LiveMigration, MigrationChannel, MigrationIntent, OutgoingMigration,
};
use crate::contract::{Device, GuestChange};
use crate::error::HvError;
use crate::shutdown_timeout::DeadlineState;

impl FakeHypervisor {
    async fn accept_guest(&self, spec: &GuestSpec, disks: &[Device]) -> Result<Endpoint, HvError> {
        check_spec(spec)?;
        check_disks(spec, disks)?;
        let instance = spec.instance;
        let requested = spec.epoch;
        let local = self.lookup(instance).await?;
        match (&local.guest, local.last_exit) {
            (Some(guest), _) if guest.spec.epoch != requested => {
                let running = guest.spec.epoch;
                return Err(HvError::OtherEpochRuns { instance, requested, running });
            }
            (None, Some(end)) if end.epoch > requested => {
                return Err(HvError::StaleEpoch { instance, requested, seen: end.epoch });
            }
            (Some(_), _) => return Ok(Endpoint::SharedStore),
            (None, _) => {}
        }
        let spec = spec.clone();
        let watch = Arc::clone(&self.watch);
        self.apply_effect(FakeEffect::Accept, instance, move |store, node| {
            store.accept(node, &spec)?;
            watch.attach(instance);
            Ok(())
        })
        .await?;
        Ok(Endpoint::SharedStore)
    }

    async fn migrate_guest(&self, mut migration: OutgoingMigration) -> Result<(), HvError> {
        let OutgoingMigration { instance, epoch, .. } = migration;
        let guest = self.lookup(instance).await?.guest.ok_or(HvError::NotRunning { instance })?;
        if guest.migrated_away {
            return Ok(());
        }
        if migration.timeout.state() == DeadlineState::Canceled {
            return Err(HvError::MigrationCanceled { instance });
        }
        let accepted = self
            .guest_store
            .with_lock(move |store| store.migration_target(instance, epoch))
            .await?;
        if accepted.is_none() {
            return Err(HvError::NotAccepted { instance, epoch });
        }
        self.apply_effect(FakeEffect::Transfer, instance, move |store, node| {
            store.transfer(node, instance, epoch)
        })
        .await
    }

    async fn resume_guest(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
        paused: bool,
    ) -> Result<(), HvError> {
        let local = self.lookup(instance).await?;
        let Some(guest) = local.guest.filter(|guest| guest.spec.epoch == epoch) else {
            // If the guest ran here and has exited since, an earlier attempt has resumed it.
            let has_ended = local.last_exit.is_some_and(|end| end.epoch == epoch && end.executed);
            return if has_ended { Ok(()) } else { Err(HvError::NotRunning { instance }) };
        };
        if guest.is_executing() {
            return Ok(());
        }
        if guest.incoming && !guest.memory_received {
            self.kill_guest(instance).await?;
            let reason = "its memory was not sent".to_owned();
            return Err(HvError::NotArrived { instance, reason });
        }
        let resumed = self
            .apply_effect(FakeEffect::Resume, instance, move |store, node| {
                if paused {
                    store.keep_paused(node, instance)
                } else {
                    store.resume(node, instance)
                }
            })
            .await;
        if resumed.is_err() && guest.incoming {
            // The signal of a direct switchover may have resumed the guest since the lookup.
            return match self.discard(instance, epoch).await {
                Ok(()) => resumed,
                Err(HvError::TakenOver { .. }) => Ok(()),
                Err(error) => Err(error),
            };
        }
        resumed
    }

    async fn recover_migration(&self, intent: MigrationIntent<'_>) -> Result<Recovery, HvError> {
        let done = || Recovery::Done(CallOutcome::default());
        match intent {
            MigrationIntent::Accept(accept) => {
                let requested = accept.spec.epoch;
                let local = self.lookup(accept.spec.instance).await?;
                Ok(match (local.guest, local.last_exit) {
                    (Some(guest), _) if guest.spec.epoch == requested => done(),
                    (Some(guest), _) => outcome_for_other_epoch(requested, guest.spec.epoch),
                    (None, Some(end)) if end.epoch > requested => {
                        outcome_for_other_epoch(requested, end.epoch)
                    }
                    (None, _) => Recovery::NotStarted,
                })
            }
            MigrationIntent::Migrate(migrate) => {
                let instance = migrate.instance;
                Ok(match self.lookup(instance).await?.guest {
                    Some(guest) if guest.migrated_away => done(),
                    Some(_) => Recovery::NotStarted,
                    // The guest may have exited either before or after the handover.
                    None => Recovery::Unknown(HvError::MovedOrEnded { instance }.to_string()),
                })
            }
        }
    }
}

pub(super) fn describe_guest(guest: FakeGuest) -> MovableGuest {
    MovableGuest {
        non_live_reason: None,
        supports_channels: false,
        report: guest_report(&guest),
        machine: None,
        version: VERSION.to_owned(),
        compatible_versions: CompatibleVersions::Same,
        spec: guest.spec,
    }
}

impl LiveMigration for FakeHypervisor {
    fn check_movable(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>> {
        Box::pin(async move {
            let guest = self.lookup(instance).await?.guest;
            Ok(guest.map(describe_guest))
        })
    }

    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>> {
        Box::pin(self.accept_guest(spec, disks))
    }

    /// Nothing is sent: both nodes see the same store.
    fn migrate<'a>(
        &'a self,
        migration: OutgoingMigration,
        _channel: &'a dyn MigrationChannel,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.migrate_guest(migration))
    }

    fn resume(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch, false))
    }

    fn keep_paused(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch, true))
    }

    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_migration(intent).await;
            recovered
                .unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a migration"))
        })
    }

    fn direct_switchover(&self) -> Option<&dyn DirectSwitchover> {
        Some(self)
    }
}

impl DirectSwitchover for FakeHypervisor {
    /// There is nothing to flush, because the store never loses a record.
    fn permit(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            match self.lookup(instance).await?.guest {
                Some(guest) if guest.spec.epoch == epoch => Ok(()),
                _ => Err(HvError::NotAccepted { instance, epoch }),
            }
        })
    }

    fn take_over(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.apply_effect(FakeEffect::Resume, instance, move |store, node| {
            let guest = store.incoming_guest(node, instance, epoch)?;
            if guest.is_some_and(|guest| guest.memory_received) {
                store.resume(node, instance)?;
                store.count_direct_switchover();
            }
            Ok(())
        }))
    }

    fn discard(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            self.apply_effect(FakeEffect::Kill, instance, move |store, node| {
                if store.incoming_guest(node, instance, epoch)?.is_some() {
                    store.terminate(node, instance, Some(Shutdown::ByHypervisor))?;
                }
                Ok(())
            })
            .await?;
            let local = self.lookup(instance).await?;
            let runs = local.guest.is_some_and(|guest| guest.spec.epoch >= epoch);
            let has_run = local
                .last_exit
                .is_some_and(|end| end.epoch > epoch || (end.epoch == epoch && end.executed));
            if runs || has_run { Err(HvError::TakenOver { instance }) } else { Ok(()) }
        })
    }
}

impl LockedStore<'_, '_> {
    /// Returns the node's guest if it has this epoch and has not been resumed.
    fn incoming_guest(
        &self,
        node: &str,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> io::Result<Option<FakeGuest>> {
        Ok(self.guest(node, instance)?.filter(|guest| guest.incoming && guest.spec.epoch == epoch))
    }

    /// Creates a guest that waits for an incoming migration. If a guest with the same or a newer
    /// epoch exists, records a violation and proceeds.
    fn accept(&mut self, node: &str, spec: &GuestSpec) -> io::Result<()> {
        let instance = spec.instance;
        let epoch = spec.epoch;
        for other in self.nodes_with(instance)? {
            let other_epoch = self.guest(&other, instance)?.map(|guest| guest.spec.epoch);
            if other_epoch.is_some_and(|other_epoch| other_epoch >= epoch) {
                self.record_violation(&format!(
                    "guest {instance} (epoch {epoch}) accepted on {node} while a newer one exists \
                     on {other}"
                ))?;
            }
        }
        self.put_guest(node, FakeGuest { incoming: true, ..FakeGuest::new(spec) })
    }

    /// Returns the node on which a guest of this epoch waits for an incoming migration.
    fn migration_target(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> io::Result<Option<String>> {
        for node in self.nodes_with(instance)? {
            if self.incoming_guest(&node, instance, epoch)?.is_some() {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Stops the guest on `node` and hands its memory to the target.
    fn transfer(&mut self, node: &str, instance: InstanceUuid, epoch: RunEpoch) -> io::Result<()> {
        let Some(target) = self.migration_target(instance, epoch)? else { return Ok(()) };
        if let Some(source) = self.update_guest(node, instance, |guest| {
            guest.suspended = false;
            guest.migrated_away = true;
        })? {
            self.send_event(node, instance, source.spec.epoch, GuestChange::Stopped);
        }
        self.update_guest(&target, instance, |guest| guest.memory_received = true)?;
        Ok(())
    }

    /// Gives a guest that has not begun to the target of a migration, or back to the source. If
    /// another node could also let it execute, records a violation and proceeds.
    fn keep_paused(&mut self, node: &str, instance: InstanceUuid) -> io::Result<()> {
        for other in self.nodes_with(instance)?.iter().filter(|other| *other != node) {
            let guest = self.guest(other, instance)?;
            if guest.is_some_and(|guest| !guest.incoming && !guest.migrated_away) {
                self.record_violation(&format!(
                    "guest {instance} was kept paused on {node} while {other} has it"
                ))?;
            }
        }
        self.update_guest(node, instance, |guest| {
            guest.incoming = false;
            guest.migrated_away = false;
        })?;
        Ok(())
    }

    /// Resumes the guest on the target of a migration, or on the source of an aborted one. If it
    /// already executes on another node, records a violation and proceeds.
    fn resume(&mut self, node: &str, instance: InstanceUuid) -> io::Result<()> {
        let Some(guest) = self.guest(node, instance)? else { return Ok(()) };
        let epoch = guest.spec.epoch;
        for other in self.nodes_with(instance)?.iter().filter(|other| *other != node) {
            if self.guest(other, instance)?.is_some_and(|guest| guest.is_executing()) {
                self.record_violation(&format!(
                    "guest {instance} (epoch {epoch}) resumed on {node} while it executes on \
                     {other}"
                ))?;
            }
        }
        self.update_guest(node, instance, |guest| {
            guest.incoming = false;
            guest.migrated_away = false;
            guest.started = true;
        })?;
        if guest.started {
            // The same run continues, which is a violation if a later run has begun elsewhere.
            self.check_newest(node, instance, epoch)?;
            self.send_event(node, instance, epoch, GuestChange::Resumed);
        } else {
            self.record_start(node, instance, epoch)?;
            self.send_event(node, instance, epoch, GuestChange::Started);
        }
        Ok(())
    }
}
