//! Implements `instance add --like`, which takes its defaults from an existing instance.
//!
//! Disk contents, addresses, nodes and private parameters are not copied.

use std::net::IpAddr;

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::values::Parameters;
use gantry_framework::parse::disk::{DiskOption, parse_disk};
use gantry_framework::parse::keyval::{KeyValue, KeyValues};
use gantry_framework::parse::nic::{NicOption, parse_nic};
use gantry_model::config::firewall::{AntiSpoof, RuleSetList};
use gantry_model::config::images::image_name_of;
use gantry_model::config::{DiskMode, DiskTemplate, NicOverrides};
use gantry_model::names::{InstanceName, NetworkName, RuleSetName};
use gantry_model::params::HypervisorKind;
use gantry_model::query::Resource;
use gantry_model::units::MiB;
use serde::Deserialize;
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

/// The instance to copy. Each list has one item for each disk or interface.
#[derive(Deserialize)]
struct Original {
    disk_template: DiskTemplate,
    #[serde(rename = "disk.sizes")]
    disk_sizes: Vec<MiB>,
    #[serde(rename = "disk.modes")]
    disk_modes: Vec<DiskMode>,
    #[serde(rename = "disk.names")]
    disk_names: Vec<Option<String>>,
    #[serde(rename = "disk.spindles")]
    disk_spindles: Vec<Option<u32>>,
    #[serde(rename = "disk.logical_ids")]
    disk_logical_ids: Vec<Option<Vec<String>>>,
    custom_nicparams: Vec<NicOverrides>,
    #[serde(rename = "nic.networks.names")]
    nic_networks: Vec<Option<NetworkName>>,
    #[serde(rename = "nic.ips")]
    nic_ips: Vec<Option<IpAddr>>,
    #[serde(rename = "nic.ip6s")]
    nic_ip6s: Vec<Option<IpAddr>>,
    #[serde(rename = "nic.names")]
    nic_names: Vec<Option<String>>,
    #[serde(rename = "nic.antispoof")]
    nic_antispoof: Vec<Option<AntiSpoof>>,
    #[serde(rename = "nic.firewalls")]
    nic_firewalls: Vec<Vec<RuleSetName>>,
    hypervisor: HypervisorKind,
    custom_hvparams: Parameters,
    custom_beparams: Parameters,
    os: Option<String>,
    custom_osparams: Parameters,
    tags: Vec<String>,
}

impl View for Original {
    const RESOURCE: Resource = Resource::Instance;
}

/// Queries the cluster for the definition of an instance.
pub(super) async fn fetch_definition(
    ctx: &mut Context<'_>,
    name: &InstanceName,
) -> Result<Definition, CommandError> {
    ctx.record_typed_names(Resource::Instance, &[name.to_string()]);
    let original: Original = ctx.client().await?.get(name.as_str()).await?;
    original
        .to_definition()
        .ok_or_else(|| CommandError::argument(format!("--like: cannot copy {name}")))
}

impl Original {
    fn to_definition(&self) -> Option<Definition> {
        // For an instance with an image file and no OS, the `os` column looks like a stored image.
        let has_file = self.custom_osparams.contains_key("os-image");
        let os = self.os.clone().filter(|os| !has_file || image_name_of(os).is_none());
        let disks = (0..self.disk_sizes.len()).map(|index| self.disk_option(index));
        let nics = (0..self.custom_nicparams.len()).map(|index| self.nic_option(index));
        Some(Definition {
            template: self.disk_template,
            disks: disks.collect::<Option<_>>()?,
            nics: nics.collect::<Option<_>>()?,
            hypervisor: self.hypervisor.as_str().to_owned(),
            hvparams: to_key_values(&self.custom_hvparams),
            beparams: to_key_values(&self.custom_beparams),
            os: os.unwrap_or_default(),
            osparams: to_key_values(&self.custom_osparams),
            tags: self.tags.clone(),
        })
    }

    /// Builds the `--disk` option that copies the disk at `index`.
    fn disk_option(&self, index: usize) -> Option<DiskOption> {
        let mut pairs = vec![
            format!("size={}", self.disk_sizes.get(index)?.0),
            format!("mode={}", self.disk_modes.get(index)?.as_str()),
        ];
        if let Some(name) = self.disk_names.get(index)? {
            pairs.push(format!("name={name}"));
        }
        if let Some(spindles) = self.disk_spindles.get(index)? {
            pairs.push(format!("spindles={spindles}"));
        }
        if self.disk_template == DiskTemplate::Plain {
            let volume_group = self.disk_logical_ids.get(index)?.as_ref()?.first()?;
            pairs.push(format!("vg={volume_group}"));
        }
        parse_disk(&format!("{index}:{}", pairs.join(","))).ok()
    }

    /// Builds the `--net` option that copies the interface at `index`.
    fn nic_option(&self, index: usize) -> Option<NicOption> {
        let mut pairs = vec!["mac=auto".to_owned()];
        if let Some(name) = self.nic_names.get(index)? {
            pairs.push(format!("name={name}"));
        }
        if let Some(network) = self.nic_networks.get(index)? {
            pairs.push(format!("network={network}"));
            if self.nic_ips.get(index)?.is_some() {
                pairs.push("ip=pool".to_owned());
            }
            let ip6 = if self.nic_ip6s.get(index)?.is_some() { "pool" } else { "none" };
            pairs.push(format!("ip6={ip6}"));
        } else {
            let overrides = self.custom_nicparams.get(index)?;
            if let Some(mode) = overrides.mode {
                pairs.push(format!("mode={mode}"));
            }
            for (key, value) in
                [("link", overrides.link.as_deref()), ("vlan", overrides.vlan.as_deref())]
            {
                if let Some(value) = value.filter(|value| !value.is_empty()) {
                    pairs.push(format!("{key}={value}"));
                }
            }
        }
        match self.nic_antispoof.get(index)? {
            // Only an interface in a network gets an address.
            Some(AntiSpoof::Ip) if self.nic_networks.get(index)?.is_none() => {
                pairs.push("antispoof=mac".to_owned());
            }
            Some(antispoof) => pairs.push(format!("antispoof={antispoof}")),
            None => {}
        }
        let rule_sets = self.nic_firewalls.get(index)?;
        if !rule_sets.is_empty() {
            pairs.push(format!("firewall={}", RuleSetList(rule_sets.clone())));
        }
        parse_nic(&format!("{index}:{}", pairs.join(","))).ok()
    }
}

fn to_key_values(parameters: &Parameters) -> KeyValues {
    let set = parameters.iter().filter(|(_, value)| !value.is_null());
    set.map(|(key, value)| (key.clone(), KeyValue::Text(value_to_string(value)))).collect()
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
