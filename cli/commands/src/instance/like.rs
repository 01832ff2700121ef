//! Implements `instance add --like`, which takes its defaults from an existing instance.
//!
//! Disk contents, addresses, nodes and private parameters are not copied.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::values::to_parameters;
use gantry_framework::parse::disk::DiskOption;
use gantry_framework::parse::keyval::{KeyValue, KeyValues};
use gantry_framework::parse::nic::NicOption;
use gantry_model::config::DiskTemplate;
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::messages::{DiskDetails, NicDetails};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{DiskRequest, IpChoice, NicRequest};
use gantry_model::query::Resource;
use serde_json::Value;

/// The settings that are copied from the existing instance.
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

/// Queries the cluster for the definition of an instance.
pub(super) async fn fetch_definition(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<Definition, CommandError> {
    ctx.record_typed_names(Resource::Instance, &[name.to_string()]);
    let original = ctx.client().await?.get_instance(name.as_str()).await?;
    let template = original.disk_template;
    let disks = (0..).zip(original.disks);
    let nics = (0..).zip(&original.nics);
    Ok(Definition {
        template,
        disks: disks
            .map(|(index, disk)| DiskOption { index, request: copy_disk(template, disk) })
            .collect(),
        nics: nics.map(|(index, nic)| NicOption { index, request: copy_nic(nic) }).collect(),
        hypervisor: original.hypervisor.as_str().to_owned(),
        hvparams: to_key_values(&original.own_hvparams),
        beparams: to_key_values(&original.own_beparams),
        os: original.os,
        osparams: to_key_values(&original.osparams),
        tags: original.tags,
    })
}

fn copy_disk(template: DiskTemplate, disk: DiskDetails) -> DiskRequest {
    let vg = disk.logical_id.into_iter().next().filter(|_| template == DiskTemplate::Plain);
    DiskRequest { vg, ..disk.request }
}

fn copy_nic(nic: &NicDetails) -> NicRequest {
    let mut request = NicRequest { mac: Some("auto".to_owned()), ..nic.to_request() };
    request.link.take_if(|link| link.is_empty());
    request.vlan.take_if(|vlan| vlan.is_empty());
    let (ip, ip6) = (request.ip.take(), request.ip6.take());
    // Only an interface in a network gets an address.
    if nic.network.is_some() {
        request.ip = ip.and(Some(IpChoice::Pool));
        request.ip6 = Some(if ip6.is_some() { IpChoice::Pool } else { IpChoice::None });
    } else if request.antispoof == Some(AntiSpoof::Ip) {
        request.antispoof = Some(AntiSpoof::Mac);
    }
    request
}

fn to_key_values(parameters: &impl serde::Serialize) -> KeyValues {
    let by_name = to_parameters(parameters).into_iter();
    by_name.map(|(key, value)| (key, KeyValue::Text(value_to_string(&value)))).collect()
}

fn value_to_string(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Adds the copied values to `given`, except for keys that the user has set.
pub(super) fn fill_defaults(given: &mut KeyValues, mut copied: KeyValues) {
    let is_given = |key: &str| given.iter().any(|(given, _)| given == key);
    copied.retain(|(key, _)| {
        let is_memory = matches!(key.as_str(), "minmem" | "maxmem");
        !(is_given(key) || is_memory && is_given("memory"))
    });
    given.extend(copied);
}
