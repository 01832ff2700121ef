//! Version 3 handlers for the snapshots of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::View;
use gantry_model::config::{Snapshot, SnapshotState};
use gantry_model::opcodes::{InstanceRemoveSnapshot, InstanceRevertSnapshot, InstanceTakeSnapshot};
use gantry_model::query::Resource;
use serde::Deserialize;

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::NoBody;
use crate::v3::views;

#[derive(Deserialize)]
pub(super) struct Snapshots {
    #[serde(rename = "snapshot.details")]
    details: Vec<Snapshot>,
}

impl View for Snapshots {
    const RESOURCE: Resource = Resource::Instance;
}

impl Snapshots {
    pub(super) fn to_items(&self) -> Vec<api::Snapshot> {
        let snapshots = self.details.iter().map(|snapshot| api::Snapshot {
            name: snapshot.name.clone(),
            created: views::time(snapshot.ctime),
            state: match snapshot.state {
                SnapshotState::Incomplete => api::SnapshotState::Incomplete,
                SnapshotState::Ready => api::SnapshotState::Ready,
                SnapshotState::Reverting => api::SnapshotState::Reverting,
            },
            consistency: snapshot.capture.map(views::consistency),
            is_scheduled: snapshot.is_scheduled,
        });
        snapshots.collect()
    }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Snapshot>> {
    Ok(Json::list(&call, call.client.get::<Snapshots>(call.key()).await?.to_items()))
}

pub(crate) async fn create(call: Arc<Call>, new: api::NewSnapshot) -> Opcodes {
    one(InstanceTakeSnapshot {
        instance_name: call.instance_name()?,
        snapshot_name: new.name,
        scheduled: false,
    })
}

pub(crate) async fn revert(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceRevertSnapshot {
        instance_name: call.instance_name()?,
        snapshot_name: call.parameter("snapshot_name")?,
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceRemoveSnapshot {
        instance_name: call.instance_name()?,
        snapshot_name: call.parameter("snapshot_name")?,
        ignore_failures: false,
        scheduled: false,
    })
}
