//! Version 3 handlers for pools of PCI devices.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_api as api;
use gantry_model::config::pci::{PciFunction, PciPool, PciPoolKind};
use gantry_model::ids::NodeUuid;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::{PciPoolAdd, PciPoolRemove, PciPoolSetParams};
use gantry_model::query::{Cell, Resource};

use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse, parse_list};

async fn query(call: &Call) -> ApiResult<impl Iterator<Item = api::PciPool>> {
    let pools = call.client.query_cluster().await?.cluster.pci_pools;
    let nodes = call.client.query(Resource::Node, &["uuid", "name"], &[]).await?;
    let names = nodes.rows.iter().filter_map(|row| match row.as_slice() {
        [Cell::Value(uuid), Cell::Value(name)] => {
            Some((uuid.as_str()?.parse().ok()?, name.as_str()?.to_owned()))
        }
        _ => None,
    });
    let names = names.collect();
    Ok(pools.into_iter().map(move |(name, pool)| to_pool(name, &pool, &names)))
}

fn to_pool(name: PciPoolName, pool: &PciPool, nodes: &BTreeMap<NodeUuid, String>) -> api::PciPool {
    let to_function = |function: &PciFunction| api::PciFunction {
        address: function.address.to_string(),
        ids: function.ids.to_string(),
    };
    let mut devices = Vec::new();
    for (uuid, node) in nodes {
        devices.extend(pool.devices_on(*uuid).iter().map(|device| api::PciDevice {
            node: node.clone(),
            functions: device.functions.iter().map(to_function).collect(),
        }));
    }
    devices.sort_by(|a, b| a.node.cmp(&b.node));
    let kind = match pool.kind {
        PciPoolKind::Devices => api::PciPoolKind::Devices,
        PciPoolKind::Sriov => api::PciPoolKind::Sriov,
    };
    api::PciPool { name: name.into(), kind, devices }
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::PciPool>> {
    Ok(Json::list(&call, query(&call).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::PciPool>> {
    Json::named(&call, query(&call).await?, |pool| &pool.name)
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewPciPool) -> Opcodes {
    one(PciPoolAdd {
        name: parse("/name", &new.name)?,
        devices: parse_list("/devices", &new.devices)?,
        virtual_functions_of: parse_list("/virtual_functions_of", &new.virtual_functions_of)?,
    })
}

pub(crate) async fn update(call: Arc<Call>, patch: api::PciPoolPatch) -> Opcodes {
    let cards = &patch.add_virtual_functions_of;
    one(PciPoolSetParams {
        name: call.parameter("pool_name")?,
        remove_devices: parse_list("/remove_devices", &patch.remove_devices)?,
        add_devices: parse_list("/add_devices", &patch.add_devices)?,
        add_virtual_functions_of: parse_list("/add_virtual_functions_of", cards)?,
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(PciPoolRemove { name: call.parameter("pool_name")? })
}
