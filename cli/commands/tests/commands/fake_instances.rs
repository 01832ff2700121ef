//! The fake cluster's instances as whole objects, built from its table so that the two agree.

use gantry_model::config::{Nic, NicParams};
use gantry_model::errors::Fault;
use gantry_model::ids::NicUuid;
use gantry_model::messages::{
    GetInstances, InstanceDetails, InstancePage, NicDetails, ObservedInstance, QueryTable,
};
use gantry_model::query::{Cell, Resource};
use serde_json::{Value, from_value, json};
use uuid::Uuid;

use crate::fake_tables::{instances, select};

pub(crate) fn get_instances(request: &GetInstances) -> Result<InstancePage, Fault> {
    let names = request.names.clone();
    let query = QueryTable {
        resource: Resource::Instance,
        fields: Vec::new(),
        names,
        archived: false,
        filter: None,
        from: None,
        at: None,
    };
    let table = select(&instances(), &query, "instance")?;
    let to_details = |cells: Vec<Cell>| {
        let values = cells
            .into_iter()
            .map(|cell| if let Cell::Value(value) = cell { value } else { Value::Null });
        details(&table.fields.iter().map(|field| field.name.clone()).zip(values).collect())
    };
    Ok(InstancePage { instances: table.rows.iter().cloned().map(to_details).collect(), rest: None })
}

fn details(row: &Value) -> InstanceDetails {
    let indexes = |column: &str| 0..row[column].as_array().expect("a list").len();
    let nic = |index: usize| NicDetails {
        config: Nic {
            ip: from_value(row["nic.ips"][index].clone()).expect("an address"),
            ..Nic::new(
                NicUuid(Uuid::from_u128(0xe0)),
                from_value(row["nic.macs"][index].clone()).expect("an address"),
            )
        },
        params: NicParams { link: "br0".to_owned(), ..NicParams::default() },
        network: None,
        slot: None,
    };
    let disk = |index: usize| {
        let [size, mode, name, uuid, id] = ["sizes", "modes", "names", "uuids", "logical_ids"]
            .map(|column| &row[format!("disk.{column}")][index]);
        let id = id.as_array().cloned().unwrap_or_default();
        let request = json!({"size": size, "mode": mode, "name": name});
        json!({"uuid": uuid, "request": request, "logical_id": id})
    };
    let observed = ObservedInstance {
        status: from_value(row["status"].clone()).expect("a status"),
        is_running: row["oper_state"].as_bool(),
        ..ObservedInstance::default()
    };
    let details = json!({
        "name": row["name"], "uuid": row["uuid"], "serial": row["serial_no"], "tags": row["tags"],
        "ctime": row["ctime"], "mtime": row["mtime"], "admin_state": row["admin_state"],
        "settings": gantry_model::config::InstanceSettings::default(),
        "primary": {
            "name": row["pnode"], "group": row["pnode.group"],
            "group_uuid": row["pnode.group.uuid"],
        },
        "os": row["os"], "osparams": row["osparams"], "hypervisor": row["hypervisor"],
        "hvparams": row["hvparams"], "own_hvparams": row["custom_hvparams"],
        "beparams": row["beparams"], "own_beparams": row["custom_beparams"],
        "nics": Vec::from_iter(indexes("nic.macs").map(nic)),
        "disks": Vec::from_iter(indexes("disk.sizes").map(disk)),
        "disk_template": row["disk_template"], "snapshots": [], "observed": observed,
        "has_old_disks": false,
    });
    from_value(details).expect("the details of an instance")
}
