//! Live migration of fake guests: the source, the target and the handover between them.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{CallOutcome, Recovery};
use gantry_model::rpc::facts::{FittingVersions, MovableGuest};

use super::hypervisor::{FakeHypervisor, VERSION, check, check_disks, report};
use super::world::{FakeEffect, FakeGuest, View};
use crate::contract::epoch::{other_epoch, unknown};
use crate::contract::migration::{Departure, Endpoint, LiveMigration, MigrationIntent, Passage};
use crate::contract::{Device, GuestChange};
use crate::error::HvError;
use crate::shutdown_timeout::Left;

impl FakeHypervisor {
    async fn accept_guest(&self, spec: &GuestSpec, disks: &[Device]) -> Result<Endpoint, HvError> {
        check(spec)?;
        check_disks(spec, disks)?;
        let instance = spec.instance;
        let asked = spec.epoch;
        let local = self.look(instance).await?;
        match (&local.guest, local.end) {
            (Some(guest), _) if guest.spec.epoch != asked => {
                let running = guest.spec.epoch;
                return Err(HvError::OtherEpochRuns { instance, asked, running });
            }
            (None, Some(end)) if end.epoch > asked => {
                return Err(HvError::StaleEpoch { instance, asked, seen: end.epoch });
            }
            (Some(_), _) => return Ok(Endpoint::SharedWorld),
            (None, _) => {}
        }
        let spec = spec.clone();
        let watch = Arc::clone(&self.watch);
        self.effect(FakeEffect::Accept, instance, move |view, node| {
            view.accept(node, &spec)?;
            watch.attach(instance);
            Ok(())
        })
        .await?;
        Ok(Endpoint::SharedWorld)
    }

    async fn migrate_guest(&self, mut migration: Departure) -> Result<(), HvError> {
        let Departure { instance, epoch, .. } = migration;
        let guest = self.look(instance).await?.guest.ok_or(HvError::NotRunning { instance })?;
        if guest.moved {
            return Ok(());
        }
        if migration.patience.left() == Left::GivenUp {
            return Err(HvError::Stays { instance });
        }
        let accepted = self.world.work(move |view| view.accepted(instance, epoch)).await?;
        if accepted.is_none() {
            return Err(HvError::NotAccepted { instance, epoch });
        }
        self.effect(FakeEffect::Transfer, instance, move |view, node| {
            view.transfer(node, instance, epoch)
        })
        .await
    }

    async fn resume_guest(&self, instance: InstanceUuid, epoch: RunEpoch) -> Result<(), HvError> {
        let local = self.look(instance).await?;
        let Some(guest) = local.guest.filter(|guest| guest.spec.epoch == epoch) else {
            let has_ended = local.end.is_some_and(|end| end.epoch == epoch && end.executed);
            return if has_ended { Ok(()) } else { Err(HvError::NotRunning { instance }) };
        };
        if guest.executes() {
            return Ok(());
        }
        if guest.incoming && !guest.arrived {
            self.kill_guest(instance).await?;
            let why = "its memory was not sent".to_owned();
            return Err(HvError::NotArrived { instance, why });
        }
        let resumed = self
            .effect(FakeEffect::Resume, instance, move |view, node| view.resume(node, instance))
            .await;
        if resumed.is_err() && guest.incoming {
            self.kill_guest(instance).await?;
        }
        resumed
    }

    async fn recover_migration(&self, intent: MigrationIntent<'_>) -> Result<Recovery, HvError> {
        let done = || Recovery::Done(CallOutcome::default());
        match intent {
            MigrationIntent::Accept(accept) => {
                let requested = accept.spec.epoch;
                let local = self.look(accept.spec.instance).await?;
                Ok(match (local.guest, local.end) {
                    (Some(guest), _) if guest.spec.epoch == requested => done(),
                    (Some(guest), _) => other_epoch(requested, guest.spec.epoch),
                    (None, Some(end)) if end.epoch > requested => other_epoch(requested, end.epoch),
                    (None, _) => Recovery::NotStarted,
                })
            }
            MigrationIntent::Migrate(migrate) => {
                let instance = migrate.instance;
                Ok(match self.look(instance).await?.guest {
                    Some(guest) if guest.moved => done(),
                    Some(_) => Recovery::NotStarted,
                    // The guest may have exited either before or after the handover.
                    None => Recovery::Unknown(HvError::MovedOrEnded { instance }.to_string()),
                })
            }
        }
    }
}

impl LiveMigration for FakeHypervisor {
    fn movable<'a>(
        &'a self,
        configured: &'a GuestSpec,
    ) -> BoxFuture<'a, Result<Option<MovableGuest>, HvError>> {
        Box::pin(async move {
            let guest = self.look(configured.instance).await?.guest;
            let is_same = |guest: &FakeGuest| guest.spec.vcpus == configured.vcpus;
            if guest.as_ref().is_some_and(|guest| !is_same(guest)) {
                return Err(HvError::Changed { instance: configured.instance });
            }
            Ok(guest.map(|guest| MovableGuest {
                cpu_level: 0,
                not_live: None,
                places: Default::default(),
                dimms: Vec::new(),
                report: report(&guest),
                machine: None,
                version: VERSION.to_owned(),
                fits: FittingVersions::Same,
            }))
        })
    }

    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>> {
        Box::pin(self.accept_guest(spec, disks))
    }

    /// Nothing is sent: both nodes see the same world.
    fn migrate<'a>(
        &'a self,
        migration: Departure,
        _channel: &'a dyn Passage,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.migrate_guest(migration))
    }

    fn resume(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch))
    }

    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_migration(intent).await;
            recovered.unwrap_or_else(|error| unknown(&error, "ask what became of a migration"))
        })
    }
}

impl View<'_, '_> {
    /// Creates a guest that waits for an incoming migration. If a guest with the same or a newer
    /// epoch exists, records a violation and proceeds.
    fn accept(&mut self, node: &str, spec: &GuestSpec) -> io::Result<()> {
        let instance = spec.instance;
        let epoch = spec.epoch;
        for other in self.nodes_with(instance)? {
            let other_epoch = self.guest(&other, instance)?.map(|guest| guest.spec.epoch);
            if other_epoch.is_some_and(|other_epoch| other_epoch >= epoch) {
                self.violate(&format!(
                    "guest {instance} (epoch {epoch}) accepted on {node} while a newer one exists \
                     on {other}"
                ))?;
            }
        }
        self.put_guest(node, FakeGuest { incoming: true, ..FakeGuest::new(spec) })
    }

    /// Returns the node on which a guest of this epoch waits for an incoming migration.
    fn accepted(&self, instance: InstanceUuid, epoch: RunEpoch) -> io::Result<Option<String>> {
        for node in self.nodes_with(instance)? {
            let guest = self.guest(&node, instance)?;
            if guest.is_some_and(|guest| guest.incoming && guest.spec.epoch == epoch) {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Stops the guest on `node` and hands its memory to the target.
    fn transfer(&mut self, node: &str, instance: InstanceUuid, epoch: RunEpoch) -> io::Result<()> {
        let Some(target) = self.accepted(instance, epoch)? else { return Ok(()) };
        if let Some(source) = self.change(node, instance, |guest| guest.moved = true)? {
            self.tell(node, instance, source.spec.epoch, GuestChange::Stopped);
        }
        self.change(&target, instance, |guest| guest.arrived = true)?;
        Ok(())
    }

    /// Resumes the guest on the target of a migration, or on the source of an aborted one. If it
    /// already executes on another node, records a violation and proceeds.
    fn resume(&mut self, node: &str, instance: InstanceUuid) -> io::Result<()> {
        let Some(guest) = self.guest(node, instance)? else { return Ok(()) };
        let epoch = guest.spec.epoch;
        for other in self.nodes_with(instance)?.iter().filter(|other| *other != node) {
            if self.guest(other, instance)?.is_some_and(|guest| guest.executes()) {
                self.violate(&format!(
                    "guest {instance} (epoch {epoch}) resumed on {node} while it executes on \
                     {other}"
                ))?;
            }
        }
        self.change(node, instance, |guest| {
            guest.incoming = false;
            guest.moved = false;
            guest.began = true;
        })?;
        if guest.began {
            // The same run continues, which is a violation if a later one has begun elsewhere.
            self.check_newest(node, instance, epoch)?;
            self.tell(node, instance, epoch, GuestChange::Resumed);
        } else {
            self.note_begun(node, instance, epoch)?;
            self.tell(node, instance, epoch, GuestChange::Started);
        }
        Ok(())
    }
}
