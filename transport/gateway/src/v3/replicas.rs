//! Version 3 handlers for the asynchronous replica of an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::messages::ReplicaDetails;
use gantry_model::opcodes::{InstanceDropOldDisks, InstanceReplicate, InstanceSetReplica};
use gantry_model::units::{Millis, Seconds};

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::content::Json;
use crate::v3::input::{NoBody, parse_optional};
use crate::v3::views;

pub(super) fn replica_item(replica: &ReplicaDetails) -> api::Replica {
    api::Replica {
        node: replica.node.to_string(),
        interval_s: replica.interval.seconds(),
        max_loss_s: replica.loss_max.map_or(0, Millis::seconds),
        as_of: replica.as_of.map(views::time),
        is_current: replica.is_current,
    }
}

fn parse_seconds(pointer: &str, count: Option<u32>) -> ApiResult<Option<Seconds>> {
    serde_json::from_value(count.into())
        .map_err(|error| ApiError::invalid(pointer, error.to_string()))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Replica>> {
    let replica = call.client.get_instance(call.key()).await?.replica;
    Json::found(&call, replica.as_ref().map(replica_item), "replica")
}

pub(crate) async fn update(call: Arc<Call>, patch: api::ReplicaPatch) -> Opcodes {
    one(InstanceSetReplica {
        instance_name: call.instance_name()?,
        target_node: parse_optional("/node", patch.node)?,
        interval: parse_seconds("/interval_s", patch.interval_s)?,
        max_loss: parse_seconds("/max_loss_s", patch.max_loss_s)?,
        remove: false,
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceSetReplica {
        instance_name: call.instance_name()?,
        target_node: None,
        interval: None,
        max_loss: None,
        remove: true,
    })
}

pub(crate) async fn replicate(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceReplicate { instance_name: call.instance_name()?, full: false })
}

pub(crate) async fn drop_old_disks(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceDropOldDisks { instance_name: call.instance_name()? })
}
