//! The options that `gantry project add` and `modify` share.

use std::collections::BTreeSet;
use std::str::FromStr;

use gantry_framework::parse::ParseError;
use gantry_framework::parse::size::parse_size;
use gantry_framework::parse::template::parse_template;
use gantry_model::accounts::{AccountChange, ProjectChange, QuotaKind};
use gantry_model::config::{DiskTemplate, OrNone};
use gantry_model::names::{ImageName, NetworkName, ProjectName};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct SettingsArgs {
    /// What the project is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Networks that members may use, or none
    #[arg(long, value_name = "NETWORK,...", value_parser = parse_names::<NetworkName>)]
    networks: Option<BTreeSet<NetworkName>>,
    /// Images and ISOs that members may use, or none
    #[arg(long, value_name = "IMAGE,...", value_parser = parse_names::<ImageName>)]
    images: Option<BTreeSet<ImageName>>,
    /// Disk template for the instances that members create, or none for the cluster's default
    #[arg(short = 't', long, value_name = "NAME", value_parser = or_none(parse_template))]
    disk_template: Option<OrNone<DiskTemplate>>,
    /// Most instances, running or not, or none
    #[arg(long, value_name = "NUMBER", value_parser = or_none(u64::from_str),
        help_heading = "Quota")]
    max_instances: Option<OrNone<u64>>,
    /// Most virtual CPUs of all instances, or none
    #[arg(long, value_name = "NUMBER", value_parser = or_none(u64::from_str),
        help_heading = "Quota")]
    max_vcpus: Option<OrNone<u64>>,
    /// Most memory of all instances, such as 64G, or none
    #[arg(long, value_name = "SIZE", value_parser = or_none(parse_mib),
        help_heading = "Quota")]
    max_memory: Option<OrNone<u64>>,
    /// Most disk space of all instances, such as 2T, or none
    #[arg(long, value_name = "SIZE", value_parser = or_none(parse_mib),
        help_heading = "Quota")]
    max_disk: Option<OrNone<u64>>,
    /// Most snapshots of all instances, or none
    #[arg(long, value_name = "NUMBER", value_parser = or_none(u64::from_str),
        help_heading = "Quota")]
    max_snapshots: Option<OrNone<u64>>,
    /// Most PCI devices and virtual functions of all instances, or none
    #[arg(long, value_name = "NUMBER", value_parser = or_none(u64::from_str),
        help_heading = "Quota")]
    max_pci_devices: Option<OrNone<u64>>,
}

impl SettingsArgs {
    pub(super) fn into_changes(self, project: &ProjectName) -> Vec<AccountChange> {
        let limit = |kind, limit: Option<OrNone<u64>>| Some(ProjectChange::Limit(kind, limit?.0));
        let changes = [
            self.description.map(ProjectChange::Description),
            self.networks.map(ProjectChange::Networks),
            self.images.map(ProjectChange::Images),
            self.disk_template.map(|template| ProjectChange::DiskTemplate(template.0)),
            limit(QuotaKind::Instances, self.max_instances),
            limit(QuotaKind::Vcpus, self.max_vcpus),
            limit(QuotaKind::Memory, self.max_memory),
            limit(QuotaKind::Disk, self.max_disk),
            limit(QuotaKind::Snapshots, self.max_snapshots),
            limit(QuotaKind::PciDevices, self.max_pci_devices),
        ];
        let given = changes.into_iter().flatten();
        given.map(|change| AccountChange::ChangeProject(project.clone(), change)).collect()
    }
}

fn or_none<T, E>(parse: fn(&str) -> Result<T, E>) -> impl Fn(&str) -> Result<OrNone<T>, E> + Clone {
    move |text| (text != "none").then(|| parse(text)).transpose().map(OrNone)
}

fn parse_mib(text: &str) -> Result<u64, ParseError> {
    parse_size(text).map(|size| size.0)
}

fn parse_names<T: FromStr + Ord>(text: &str) -> Result<BTreeSet<T>, T::Err> {
    if text == "none" { Ok(BTreeSet::new()) } else { text.split(',').map(str::parse).collect() }
}
