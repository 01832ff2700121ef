//! What a node remembers about a volume, because a provider cannot be asked.

use std::io;
use std::path::Path;

use gantry_host::fs::durable;

use super::Scripts;
use crate::error::StorageError;

#[derive(Clone, Copy)]
pub(super) enum Marker {
    Attached,
    /// The volume was missing when its creation began, so what exists now belongs to this disk.
    Claimed,
    /// A creation has begun but has made no volume, so its undo must not remove one.
    NotCreated,
}

impl Scripts<'_> {
    pub(super) async fn has(&self, marker: Marker) -> Result<bool, StorageError> {
        self.access(marker, Path::try_exists).await
    }

    pub(super) async fn set(&self, marker: Marker) -> Result<(), StorageError> {
        let directory = self.storage.marker_dir.clone();
        self.access(marker, move |path| {
            if !path.try_exists()? {
                durable::create_dir(&directory)?;
                durable::write(path, &[])?;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn clear(&self, marker: Marker) -> Result<(), StorageError> {
        self.access(marker, durable::remove).await
    }

    /// Calls `access` with the path of a marker file, on the blocking pool.
    async fn access<T: Send + 'static>(
        &self,
        marker: Marker,
        access: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StorageError> {
        let suffix = match marker {
            Marker::Attached => "",
            Marker::Claimed => ".claimed",
            Marker::NotCreated => ".not-created",
        };
        let attempt = "update";
        let path = self.storage.marker_dir.join(format!("{}{suffix}", self.disk.uuid));
        let work =
            move || access(&path).map_err(|source| StorageError::Io { attempt, path, source });
        self.storage.run_blocking(work).await?
    }
}
