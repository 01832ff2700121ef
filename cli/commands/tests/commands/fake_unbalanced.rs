//! An unbalanced fake cluster for `hbal`, with all instances on one of its two nodes.
//!
//! The master was just elected and at first has not heard from the second node. It rejects a
//! migration of `web1`, and `web4` does not support live migration.

use bytes::Bytes;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ClusterInfo, PlanJob, QueryCluster, QueryTable};
use gantry_model::opcodes::OpCode;
use gantry_model::query::{Cell, FieldDef, Resource, Table};
use gantry_wire::{AskError, Envelope, Message, decode};
use serde_json::{Value, json};

use crate::fake_cluster::reply;
use crate::fake_tables::cluster;

/// The instance whose migration is rejected.
const UNMOVABLE_INSTANCE: &str = "web1";

fn nodes() -> Vec<Value> {
    let node = |name: &str, is_master: bool, memory_free: u64| {
        json!({
            "name": name, "group.uuid": cluster().groups[0].uuid, "offline": false,
            "drained": false, "vm_capable": true, "witness": false, "mtotal": 8192, "mnode": 1024,
            "mfree": memory_free, "dtotal": 100_000, "dfree": 50_000, "ctotal": 4, "ndparams": {},
            "tags": [], "master": is_master,
        })
    };
    vec![node("node1.example", true, 3072), node("node2.example", false, 7168)]
}

fn instances() -> Vec<Value> {
    let instance = |name: &str| {
        json!({
            "name": name, "disk_usage": 1024, "disk.sizes": [1024], "disk.spindles": [null],
            "beparams": {"maxmem": 1024, "vcpus": 1, "spindle_use": 1, "auto_balance": true},
            "live_migration": name != "web4", "pnode": "node1.example", "snodes": [],
            "status": "running", "tags": [], "disk_template": "sharedfile", "forthcoming": false,
        })
    };
    ["web1", "web2", "web3", "web4"].map(instance).to_vec()
}

fn table(request: &QueryTable) -> Table {
    let rows = if request.resource == Resource::Node { nodes() } else { instances() };
    let cell = |row: &Value, field: &String| match row.get(field) {
        Some(value) => Cell::Value(value.clone()),
        None => Cell::NoData,
    };
    let row = |row: &Value| request.fields.iter().map(|field| cell(row, field)).collect();
    Table {
        fields: request.fields.iter().map(|field| FieldDef::unknown(field)).collect(),
        rows: rows.iter().map(row).collect(),
        caveat: None,
        unknown_fields: Vec::new(),
        rest: None,
    }
}

/// Returns the reply, or `None` to fall back to the default fake cluster.
pub(crate) fn answer(
    envelope: &Envelope,
    n_cluster_queries: &mut usize,
) -> Option<Result<Bytes, AskError>> {
    match envelope.message.as_str() {
        QueryCluster::WIRE_NAME => {
            *n_cluster_queries += 1;
            let is_new_master = *n_cluster_queries < 3;
            let unreported_nodes =
                if is_new_master { vec!["node2.example".to_owned()] } else { Vec::new() };
            Some(reply::<QueryCluster>(&Ok(ClusterInfo { unreported_nodes, ..cluster() })))
        }
        QueryTable::WIRE_NAME => {
            let request = decode(&envelope.body).expect("decodes");
            Some(reply::<QueryTable>(&Ok(table(&request))))
        }
        PlanJob::WIRE_NAME => {
            let request: PlanJob = decode(&envelope.body).expect("decodes");
            let OpCode::InstanceMigrate(op) = &request.job.ops[0].op else { return None };
            let is_rejected = op.instance_name.as_str() == UNMOVABLE_INSTANCE;
            let fault = Fault::new(FaultCode::WrongState, "bridge br7 does not exist there");
            is_rejected.then(|| reply::<PlanJob>(&Err(fault)))
        }
        _ => None,
    }
}
