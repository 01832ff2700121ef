//! Saving the memory of a guest to a file, and continuing the guest from it.

use futures_util::future::BoxFuture;
use gantry_model::config::{GuestSpec, MemoryId};
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::facts::MovableGuest;

use crate::contract::Device;
use crate::contract::migration::LiveMigration;
use crate::error::HvError;
use crate::shutdown_timeout::ShutdownDeadline;

/// A migration to a file of the node, and back. All methods are idempotent.
///
/// Before a guest begins to execute, the hypervisor durably removes the memory of each
/// [suspension](MemoryId::Suspension) of its instance.
pub trait SavedMemory: LiveMigration {
    /// Pauses the guest, and returns when its memory is on disk. The guest is then like one that
    /// has migrated away: [`LiveMigration::resume`] lets it execute again.
    ///
    /// # Errors
    /// [`HvError::SaveCanceled`] if `deadline` was canceled, or another variant. Nothing is saved
    /// then, and the guest executes.
    fn save_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
        deadline: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// Describes the guest as it was saved. Returns `None` if there is no such memory.
    ///
    /// # Errors
    /// [`HvError::MemoryDamaged`] if the file is truncated.
    fn inspect_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>>;

    /// Creates a guest with this memory, which waits for [`LiveMigration::resume`].
    ///
    /// # Errors
    /// [`HvError::NoSavedMemory`], [`HvError::MemoryDamaged`], or as for
    /// [`LiveMigration::accept`]. A failure leaves no guest, and keeps the memory.
    fn load_memory<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
        memory: MemoryId,
    ) -> BoxFuture<'a, Result<(), HvError>>;

    /// Gives saved memory a second name. Each name is discarded on its own.
    ///
    /// # Errors
    /// [`HvError::NoSavedMemory`] if `from` does not exist.
    fn copy_memory(
        &self,
        instance: InstanceUuid,
        from: MemoryId,
        to: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// Removes saved memory, or what an interrupted save has left of it.
    fn discard_memory(
        &self,
        instance: InstanceUuid,
        memory: MemoryId,
    ) -> BoxFuture<'_, Result<(), HvError>>;

    /// Lists all saved memory, even if it is incomplete.
    fn list_memory(&self) -> BoxFuture<'_, Result<Vec<(InstanceUuid, MemoryId)>, HvError>>;
}
