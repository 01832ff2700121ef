//! Fences an RBD image by putting its clients on Ceph's blocklist.
//!
//! Ceph forgets a watcher that is silent for 30 seconds, but lets it write again when it returns.
//! So the addresses of a guest's clients are stored in the image's metadata.

use std::collections::BTreeSet;

use gantry_model::config::Volume;
use serde::Deserialize;

use super::{EXIT_NOT_FOUND, Image, RbdStorage, StorageFuture, exit_code};
use crate::contract::fence::Fence;
use crate::error::StorageError;

const CLIENTS_KEY: &str = "gantry.clients";

/// How long a blocklist entry lasts: ten years instead of Ceph's default of one hour. An entry
/// identifies one mapping or process by a random nonce, so it blocks nothing once the node has
/// restarted or released the image.
const BLOCKLIST_SECONDS: &str = "315360000";

#[derive(Deserialize)]
struct Client {
    /// The client's address and nonce, such as `192.0.2.1:0/3107460214`.
    address: String,
}

#[derive(Deserialize)]
struct Status {
    watchers: Vec<Client>,
}

impl Image<'_> {
    async fn list_watchers(&self) -> Result<Vec<String>, StorageError> {
        let found: Status = self
            .run_json(self.image_command(&["status"]))
            .await
            .map_err(self.tool_error("list the clients of"))?;
        Ok(found.watchers.into_iter().map(|client| client.address).collect())
    }

    async fn list_all_clients(&self) -> Result<BTreeSet<String>, StorageError> {
        let failed = self.tool_error("list the clients of");
        let recorded = match self
            .pool
            .runner
            .run(self.image_command(&["image-meta", "get"]).arg(CLIENTS_KEY))
            .await
        {
            Err(error) if exit_code(&error) == Some(EXIT_NOT_FOUND) => String::new(),
            recorded => recorded.map_err(&failed)?.text(),
        };
        let lockers: Vec<Client> =
            self.run_json(self.image_command(&["lock", "ls"])).await.map_err(&failed)?;
        let mut clients = BTreeSet::from_iter(self.list_watchers().await?);
        clients.extend(lockers.into_iter().map(|client| client.address));
        clients.extend(recorded.split_whitespace().map(str::to_owned));
        clients.retain(|address| is_single_client(address));
        Ok(clients)
    }

    /// Removes the recorded clients, if there are any.
    pub(super) async fn forget_clients(&self) -> Result<(), StorageError> {
        let remove = self.image_command(&["image-meta", "remove"]).arg(CLIENTS_KEY);
        match self.pool.runner.run(remove).await {
            Err(error) if exit_code(&error) == Some(EXIT_NOT_FOUND) => Ok(()),
            removed => removed.map(drop).map_err(self.tool_error("forget the clients of")),
        }
    }

    async fn blocklist(&self, address: &str) -> Result<(), StorageError> {
        let command = self.pool.ceph(&["osd", "blocklist", "add", address, BLOCKLIST_SECONDS]);
        let added = self.pool.runner.run(command).await;
        added.map(drop).map_err(self.tool_error("blocklist a client of"))
    }
}

/// Without a nonce, an address would match all clients on a machine.
fn is_single_client(address: &str) -> bool {
    let nonce = address.rsplit_once('/').and_then(|(_, nonce)| nonce.parse::<u64>().ok());
    !address.starts_with('-') && nonce.is_some_and(|nonce| nonce != 0)
}

impl Fence for RbdStorage {
    fn record_clients<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a> {
        Box::pin(async {
            let image = self.image(disk)?;
            let clients = image.list_watchers().await?.join(" ");
            if clients.is_empty() {
                return Ok(());
            }
            image
                .run(
                    "record the clients of",
                    image.image_command(&["image-meta", "set"]).args([CLIENTS_KEY, &clients]),
                )
                .await
        })
    }

    fn fence<'a>(&'a self, disk: &'a Volume) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async {
            let image = self.image(disk)?;
            // A leftover mapping on this node would be blocklisted too.
            image.unmap().await?;
            let mut lines = Vec::new();
            for address in image.list_all_clients().await? {
                image.blocklist(&address).await?;
                lines.push(format!("Ceph has blocklisted client {address} of disk {}", disk.index));
            }
            Ok(lines)
        })
    }
}
