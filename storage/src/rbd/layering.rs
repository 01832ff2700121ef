//! Clones of RBD images, which read unchanged blocks from a snapshot of their parent.
//!
//! With clone format 2, Ceph keeps a removed snapshot or parent in its trash until the last clone
//! is removed. So Gantry need not record which disks share blocks.

use gantry_model::ids::SnapshotUuid;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::Image;
use crate::error::StorageError;

#[derive(Deserialize)]
struct LayeringInfo {
    features: Vec<String>,
    parent: Option<IgnoredAny>,
}

impl Image<'_> {
    /// A clone never becomes a parent: each layer slows reads down, and the kernel maps at most 16.
    /// The clients of another pool or namespace may not be allowed to read this image.
    pub(super) async fn can_be_parent_of(&self, child: &Image<'_>) -> Result<bool, StorageError> {
        let [ours, theirs] = [&self.pool, &child.pool];
        if (ours.name, ours.namespace, ours.user) != (theirs.name, theirs.namespace, theirs.user) {
            return Ok(false);
        }
        let info: LayeringInfo = self.query("info", "look for").await?;
        Ok(info.parent.is_none() && info.features.iter().any(|feature| feature == "layering"))
    }

    /// Creates the image `child` from a snapshot of this image.
    pub(super) async fn clone_snapshot(
        &self,
        id: SnapshotUuid,
        child: &Image<'_>,
    ) -> Result<(), StorageError> {
        let namespace = child.pool.namespace;
        let namespace = (!namespace.is_empty()).then(|| format!("--dest-namespace={namespace}"));
        let command = self
            .image_command(&["clone", "--rbd-default-clone-format=2"])
            .arg(format!("--snap={id}"))
            .arg(format!("--dest-pool={}", child.pool.name))
            .args(namespace)
            .arg(format!("--dest={}", child.name));
        self.run("clone", command).await?;
        // A clone inherits the metadata, so fencing it would blocklist the guest of its parent.
        child.forget_clients().await
    }

    /// Removes an image that has clones. Ceph frees its space with the last of them.
    pub(super) async fn remove_parent(&self) -> Result<(), StorageError> {
        let arguments = ["rm", "--no-progress", "--rbd-move-parent-to-trash-on-remove=true"];
        self.run("remove", self.image_command(&arguments)).await
    }
}
