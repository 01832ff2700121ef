//! Version 3 handlers for the snapshots of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::config::{Snapshot, SnapshotState};
use gantry_model::opcodes::{InstanceRemoveSnapshot, InstanceRevertSnapshot, InstanceTakeSnapshot};

use crate::auth::rights::Right;
use crate::call::{Call, authorize};
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::NoBody;
use crate::v3::views;

pub(super) fn snapshot_items(snapshots: &[Snapshot]) -> Vec<api::Snapshot> {
    let snapshots = snapshots.iter().map(|snapshot| api::Snapshot {
        name: snapshot.name.clone(),
        created: views::time(snapshot.ctime),
        state: match snapshot.state {
            SnapshotState::Incomplete => api::SnapshotState::Incomplete,
            SnapshotState::Ready => api::SnapshotState::Ready,
            SnapshotState::Reverting => api::SnapshotState::Reverting,
            SnapshotState::Unavailable => api::SnapshotState::Unavailable,
        },
        consistency: snapshot.capture.map(views::consistency),
        is_scheduled: snapshot.is_scheduled,
        has_memory: snapshot.memory_on.is_some(),
    });
    snapshots.collect()
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Snapshot>> {
    Ok(Json::list(&call, snapshot_items(&call.client.get_instance(call.key()).await?.snapshots)))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Snapshot>> {
    let name: String = call.parameter("snapshot_name")?;
    let snapshots = snapshot_items(&call.client.get_instance(call.key()).await?.snapshots);
    let found = snapshots.into_iter().find(|snapshot| snapshot.name == name);
    Json::found(&call, found, &format!("snapshot {name}"))
}

pub(crate) async fn create(call: Arc<Call>, new: api::NewSnapshot) -> Opcodes {
    if new.with_memory {
        authorize(&call.client, &call.caller, call.key(), Right::Write)
            .await
            .map_err(|error| error.at("/with_memory"))?;
    }
    one(InstanceTakeSnapshot {
        instance_name: call.instance_name()?,
        snapshot_name: new.name,
        with_memory: new.with_memory,
        scheduled: false,
    })
}

pub(crate) async fn revert(call: Arc<Call>, revert: api::Revert) -> Opcodes {
    one(InstanceRevertSnapshot {
        without_memory: revert.without_memory,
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
