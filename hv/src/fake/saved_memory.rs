//! The saved memory of fake guests: copies of their records, which survive a power cut.

use std::io;

use futures_util::future::BoxFuture;
use gantry_model::config::{GuestSpec, MemoryId};
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::facts::MovableGuest;
use serde::{Deserialize, Serialize};

use super::hypervisor::{FakeHypervisor, sanitize_node_name};
use super::migration::describe_guest;
use super::store::{FakeEffect, FakeGuest, FakeGuestStore, LockedStore};
use crate::contract::migration::LiveMigration;
use crate::contract::saved_memory::SavedMemory;
use crate::contract::{Device, GuestChange};
use crate::error::HvError;
use crate::shutdown_timeout::{DeadlineState, ShutdownDeadline};

#[derive(Serialize, Deserialize)]
struct SavedGuest {
    guest: FakeGuest,
    /// The newest start when this was saved or copied. After a later one, loading is a violation.
    latest_epoch: Option<RunEpoch>,
}

fn key_prefix(node: &str) -> String {
    format!("saved.{node}.")
}

fn key(node: &str, instance: InstanceUuid, memory: MemoryId) -> String {
    format!("{}{instance}.{memory}", key_prefix(node))
}

impl LockedStore<'_, '_> {
    fn list_saved(&self, node: &str) -> io::Result<Vec<(InstanceUuid, MemoryId)>> {
        let prefix = key_prefix(node);
        let parse = |name: &String| {
            let (instance, memory) = name.strip_prefix(&prefix)?.split_once('.')?;
            Some((instance.parse().ok()?, memory.parse().ok()?))
        };
        Ok(self.records.names(&prefix)?.iter().filter_map(parse).collect())
    }

    fn put_saved(&mut self, node: &str, memory: MemoryId, guest: FakeGuest) -> io::Result<()> {
        let instance = guest.spec.instance;
        let saved = SavedGuest { guest, latest_epoch: self.latest_epoch(instance)? };
        self.put(&key(node, instance, memory), &saved)
    }

    pub(super) fn discard_suspensions(
        &mut self,
        node: &str,
        instance: InstanceUuid,
    ) -> io::Result<()> {
        for (owner, memory) in self.list_saved(node)? {
            if owner == instance && matches!(memory, MemoryId::Suspension(_)) {
                self.records.remove(&key(node, instance, memory))?;
            }
        }
        Ok(())
    }
}

impl FakeGuestStore {
    /// Returns the saved memory that a node has.
    ///
    /// # Errors
    /// `Io` or `NoThread` if the store's records cannot be accessed.
    pub async fn saved_memory(&self, node: &str) -> Result<Vec<(InstanceUuid, MemoryId)>, HvError> {
        let node = sanitize_node_name(node);
        self.with_lock(move |store| store.list_saved(&node)).await
    }
}

impl FakeHypervisor {
    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LockedStore<'_, '_>, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, HvError> {
        self.guest_store.pass_outage(&self.node).await;
        let node = self.node.clone();
        self.guest_store.with_lock(move |store| work(store, &node)).await
    }

    async fn read_saved(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> Result<Option<SavedGuest>, HvError> {
        self.with_store(move |store, node| store.get(&key(node, instance, memory))).await
    }
}

impl SavedMemory for FakeHypervisor {
    fn save_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        mut deadline: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            if self.read_saved(instance, memory).await?.is_some() {
                return Ok(());
            }
            let guest = self.lookup(instance).await?.guest;
            if guest.ok_or(HvError::NotRunning { instance })?.incoming {
                return Err(HvError::Incoming { instance });
            }
            if deadline.state() == DeadlineState::Canceled {
                return Err(HvError::SaveCanceled);
            }
            self.apply_effect(FakeEffect::Save, instance, move |store, node| {
                let guest = store.guest(node, instance)?.ok_or(io::ErrorKind::NotFound)?;
                store.update_guest(node, instance, |guest| guest.migrated_away = true)?;
                store.send_event(node, instance, guest.spec.epoch, GuestChange::Stopped);
                store.put_saved(node, memory, guest)
            })
            .await
        })
    }

    fn inspect_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>> {
        Box::pin(async move {
            Ok(self.read_saved(instance, memory).await?.map(|saved| describe_guest(saved.guest)))
        })
    }

    fn load_memory<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
        memory: MemoryId,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let instance = spec.instance;
            let saved = self.read_saved(instance, memory).await?.ok_or(HvError::NoSavedMemory)?;
            self.accept(spec, disks).await?;
            self.with_store(move |store, node| {
                if store.latest_epoch(instance)? != saved.latest_epoch {
                    store.record_violation(&format!(
                        "guest {instance} was loaded on {node} from outdated memory"
                    ))?;
                }
                let fill = |guest: &mut FakeGuest| {
                    guest.memory_received = true;
                    guest.ignores_power_button = saved.guest.ignores_power_button;
                };
                store.update_guest(node, instance, fill).map(drop)
            })
            .await
        })
    }

    fn copy_memory(
        &self,
        instance: InstanceUuid,
        from: MemoryId,
        to: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            let saved = self.read_saved(instance, from).await?.ok_or(HvError::NoSavedMemory)?;
            self.with_store(move |store, node| store.put_saved(node, to, saved.guest)).await
        })
    }

    fn discard_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(
            self.with_store(move |store, node| store.records.remove(&key(node, instance, memory))),
        )
    }

    fn list_memory(&self) -> BoxFuture<'_, Result<Vec<(InstanceUuid, MemoryId)>, HvError>> {
        Box::pin(self.with_store(|store, node| store.list_saved(node)))
    }
}
