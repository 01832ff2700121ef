//! The definition of an existing instance, as defaults for the options of `instance add`.
//!
//! Deliberately absent: the data on its disks, its addresses, its nodes, and its private
//! parameters.

use gantry_model::images::image_of;
use gantry_model::names::InstanceName;
use gantry_model::objects::DiskTemplate;
use gantry_model::query::Resource;
use serde_json::Value;

use crate::context::Context;
use crate::error::CommandError;
use crate::node::HOME_TAG;
use crate::parse::disk::{DiskOption, parse_disk};
use crate::parse::keyval::{KeyValue, KeyValues};
use crate::parse::nic::{NicOption, parse_nic};
use crate::parse::template::parse_template;
use crate::records::{Record, leaf, records};

/// What is copied.
pub(super) struct Definition {
    pub(super) template: DiskTemplate,
    pub(super) disks: Vec<DiskOption>,
    pub(super) nics: Vec<NicOption>,
    pub(super) hypervisor: String,
    pub(super) hvparams: KeyValues,
    pub(super) beparams: KeyValues,
    pub(super) os: String,
    pub(super) osparams: KeyValues,
    pub(super) tags: Vec<String>,
}

const FIELDS: [&str; 16] = [
    "disk_template",
    "disk.sizes",
    "disk.modes",
    "disk.names",
    "disk.spindles",
    "disk.logical_ids",
    "custom_nicparams",
    "nic.networks.names",
    "nic.ips",
    "nic.names",
    "hypervisor",
    "custom_hvparams",
    "custom_beparams",
    "os",
    "custom_osparams",
    "tags",
];

/// Asks the cluster for it.
pub(super) async fn of(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<Definition, CommandError> {
    let names = [name.to_string()];
    ctx.typed(Resource::Instance, &names);
    let table = ctx.client().await?.query(Resource::Instance, &FIELDS, &names).await?;
    let definition = records(&table).next().and_then(|row| read(&row));
    definition.ok_or_else(|| CommandError::argument(format!("--like: cannot copy {name}")))
}

fn read(row: &Record<'_>) -> Option<Definition> {
    let item = |field, index: usize| row.items(field).get(index).filter(|it| !it.is_null());
    let pair = |key, value: Option<&Value>| value.map(|value| format!("{key}={}", text(value)));
    let is_plain = row.text("disk_template") == "plain";
    let disk = |index| {
        let group = item("disk.logical_ids", index).and_then(|id| id.get("VG").or(id.get(0)));
        let fields = [
            ("size", "disk.sizes"),
            ("mode", "disk.modes"),
            ("name", "disk.names"),
            ("spindles", "disk.spindles"),
        ];
        let pairs = fields.map(|(key, field)| pair(key, item(field, index)));
        let pairs = pairs.into_iter().chain([pair("vg", group.filter(|_| is_plain))]).flatten();
        parse_disk(&format!("{index}:{}", pairs.collect::<Vec<_>>().join(","))).ok()
    };
    let nic = |(index, own): (usize, &Value)| {
        let mut pairs = vec![Some("mac=auto".to_owned()), pair("name", item("nic.names", index))];
        match pair("network", item("nic.networks.names", index)) {
            None => pairs.extend(
                ["mode", "link", "vlan"]
                    .map(|key| pair(key, own.get(key).filter(|it| !it.is_null() && **it != ""))),
            ),
            network => pairs.extend([network, item("nic.ips", index).map(|_| "ip=pool".into())]),
        }
        let pairs: Vec<String> = pairs.into_iter().flatten().collect();
        parse_nic(&format!("{index}:{}", pairs.join(","))).ok()
    };
    let parameters = |field| {
        let all = row.value(field).and_then(Value::as_object).into_iter().flatten();
        let set = all.filter(|(_, value)| !value.is_null());
        set.map(|(key, value)| (key.clone(), KeyValue::Text(text(value)))).collect()
    };
    let tags = row.items("tags").iter().map(leaf);
    // The column shows the file of an instance that has no OS like a stored image.
    let has_file = row.value("custom_osparams").is_some_and(|all| all.get("os-image").is_some());
    let os = row.value("os").map(text).filter(|os| !has_file || image_of(os).is_none());
    Some(Definition {
        template: parse_template(&row.text("disk_template")).ok()?,
        disks: (0..row.items("disk.sizes").len()).map(disk).collect::<Option<_>>()?,
        nics: row.items("custom_nicparams").iter().enumerate().map(nic).collect::<Option<_>>()?,
        hypervisor: row.text("hypervisor"),
        hvparams: parameters("custom_hvparams"),
        beparams: parameters("custom_beparams"),
        os: os.unwrap_or_default(),
        osparams: parameters("custom_osparams"),
        tags: tags.filter(|tag| !tag.starts_with(HOME_TAG)).collect(),
    })
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Adds the copied values that were not given.
pub(super) fn fill(given: &mut KeyValues, mut copied: KeyValues) {
    let is_given = |key: &str| given.iter().any(|(given, _)| given == key);
    copied.retain(|(key, _)| {
        let is_memory = matches!(key.as_str(), "minmem" | "maxmem");
        !(is_given(key) || is_memory && is_given("memory"))
    });
    given.extend(copied);
}
