//! Describes a cluster as a manifest, with which it has no differences.

use gantry_api as api;
use gantry_model::accounts::Project;
use gantry_model::config::backups::Repository;
use gantry_model::config::cloud_init::{SSH_KEYS, USER_DATA};
use gantry_model::config::drills::{BootSign, is_drill_copy};
use gantry_model::config::images::{Image, check_image_location};
use gantry_model::config::qualification::is_test_guest;
use gantry_model::config::{AdminState, Instance, Network, Nic};
use gantry_model::messages::Configuration;
use gantry_model::names::ProjectName;
use gantry_model::params::{CDROM_PARAMS, CdMedium};
use gantry_model::query::nice_key;

use crate::compare::is_repair_state;
use crate::requests::devices::to_antispoof;
use crate::requests::firewall::to_rule;
use crate::requests::instances::{to_login, to_profile};
use crate::requests::networks::to_link_mode;
use crate::requests::projects::{to_members, to_quota};
use crate::requests::texts;
use crate::schema::SETTINGS_WITH_FIELDS;

/// Describes all objects of `configuration` that a manifest can have. Instances get no nodes.
#[must_use]
pub fn export(name: String, configuration: &Configuration) -> api::Manifest {
    let cluster = &configuration.cluster;
    let rule_sets = cluster.rule_sets.iter().map(|(name, rules)| api::RuleSet {
        name: name.to_string(),
        rules: rules.iter().map(to_rule).collect(),
    });
    let mut networks = Vec::from_iter(&configuration.networks);
    networks.sort_by_key(|network| &network.name);
    let projects = configuration.projects.iter().map(|(name, project)| api::NewProject {
        name: name.to_string(),
        settings: describe_project(project),
    });
    let mut instances = Vec::from_iter(&configuration.instances);
    instances.retain(|instance| {
        instance.forthcoming.is_none() && !is_drill_copy(instance) && !is_test_guest(instance)
    });
    instances.sort_by_cached_key(|instance| nice_key(instance.name.as_str()));
    api::Manifest {
        name,
        rule_sets: rule_sets.collect(),
        images: cluster.images.iter().filter_map(describe_image).collect(),
        networks: networks.into_iter().map(|own| describe_network(configuration, own)).collect(),
        projects: projects.collect(),
        backup_schedules: configuration.repositories.iter().filter_map(describe_schedule).collect(),
        instances: instances.into_iter().map(|own| describe_instance(configuration, own)).collect(),
    }
}

/// Describes only the instances of `configuration`, which are those of `project`. It has a name of
/// its own, because pruning with the name of a file for the whole project would delete the rest.
#[must_use]
pub fn export_instances(project: &ProjectName, configuration: &Configuration) -> api::Manifest {
    let api::Manifest { name, instances, .. } =
        export(format!("{project}-instances"), configuration);
    api::Manifest { name, instances, ..api::Manifest::default() }
}

/// An upload or a template has no source from which it could be added again.
fn describe_image(image: &Image) -> Option<api::NewImage> {
    check_image_location(&image.source).ok()?;
    let (name, source) = (image.name.to_string(), image.source.clone());
    Some(api::NewImage { name, source, checksum: None, checksums: None, no_verify: false })
}

fn describe_network(configuration: &Configuration, network: &Network) -> api::NewNetwork {
    let common = api::NewNetwork {
        name: network.name.to_string(),
        subnet: text(network.subnet),
        subnet6: text(network.subnet6),
        mtu: network.options.mtu,
        rule_sets: non_empty(texts(&network.rule_sets)),
        ..api::NewNetwork::default()
    };
    if let Some(private) = &network.private {
        return api::NewNetwork {
            is_private: true,
            project: text(private.project.as_ref()),
            ..common
        };
    }
    let connections = configuration.groups.iter().filter_map(|group| {
        let link = group.networks.get(&network.uuid)?.clone();
        let group = group.name.to_string();
        Some(api::Connection {
            group,
            mode: to_link_mode(link.mode),
            link: link.link,
            vlan: link.vlan,
        })
    });
    api::NewNetwork {
        gateway: text(network.gateway),
        gateway6: text(network.gateway6),
        name_servers: non_empty(texts(&network.options.name_servers)),
        search_domains: non_empty(network.options.search_domains.clone()),
        reserved: texts(network.reserved_ranges()),
        connections: non_empty(connections.collect()),
        ..common
    }
}

fn describe_project(project: &Project) -> api::ProjectPatch {
    let api::Quota { instances, vcpus, memory_mib, disk_mib, snapshots, pci_devices } =
        to_quota(&project.quota);
    let [instances, vcpus, memory_mib, disk_mib, snapshots, pci_devices] =
        [instances, vcpus, memory_mib, disk_mib, snapshots, pci_devices]
            .map(|limit| limit.map(Some));
    let quota = api::QuotaPatch { instances, vcpus, memory_mib, disk_mib, snapshots, pci_devices };
    api::ProjectPatch {
        description: Some(project.description.clone()).filter(|text| !text.is_empty()),
        networks: non_empty(texts(&project.networks)),
        images: non_empty(texts(&project.images)),
        disk_template: text(project.disk_template),
        quota: (!project.quota.is_empty()).then_some(quota),
        members: non_empty(to_members(project)),
    }
}

fn describe_schedule(repository: &Repository) -> Option<api::BackupSchedule> {
    let keep = repository.keep;
    let [last, daily, weekly, monthly] =
        [keep.last, keep.daily, keep.weekly, keep.monthly].map(Some);
    let settings = api::RepositoryPatch {
        schedule: Some(repository.schedule.as_ref()?.to_string()),
        time_zone: Some(repository.time_zone.to_string()),
        tag: repository.tag.clone(),
        keep: Some(api::RetentionPatch { last, daily, weekly, monthly }),
        drill_schedule: text(repository.drills.schedule.as_ref()),
        drill_pattern: match &repository.drills.sign {
            BootSign::Agent => None,
            BootSign::Console(pattern) => Some(pattern.clone()),
        },
        copy_of: text(repository.copy_of.as_ref()),
        lock_days: Some(repository.lock_days).filter(|days| *days > 0),
    };
    Some(api::BackupSchedule { repository: repository.name.to_string(), settings })
}

fn describe_instance(configuration: &Configuration, instance: &Instance) -> api::NewInstance {
    let cluster = &configuration.cluster;
    let sizes = instance.beparams.apply_to(&cluster.beparams);
    let mut backend_parameters =
        parameters(instance.beparams.rows(), &["vcpus", "maxmem", "minmem"]);
    if sizes.minmem != sizes.maxmem {
        backend_parameters.insert("minmem".to_owned(), sizes.minmem.to_string());
    }
    let mut hypervisor_parameters = parameters(instance.hvparams.rows(), &[]);
    let cdrom = match hypervisor_parameters.get(CDROM_PARAMS[0]).map(|text| CdMedium::parse(text)) {
        Some(CdMedium::Stored(name)) => Some(name.to_owned()),
        _ => None,
    };
    hypervisor_parameters.retain(|name, _| name != CDROM_PARAMS[0] || cdrom.is_none());
    let login =
        to_login(&instance.os, &instance.osparams).filter(|login| *login != Default::default());
    let mut os_parameters = instance.osparams.clone();
    os_parameters
        .retain(|name, _| login.is_none() || !["user", SSH_KEYS, USER_DATA].contains(&&**name));
    let disks = instance.disks.iter().filter(|disk| !disk.is_firmware()).map(|disk| api::NewDisk {
        size_mib: u32::try_from(disk.size.0).unwrap_or(u32::MAX),
        name: disk.name.clone(),
    });
    let interfaces = instance.nics.iter().map(|nic| describe_interface(configuration, nic));
    let settings = &instance.settings;
    let is_usual = cluster.enabled_hypervisors.first() == Some(&instance.hypervisor());
    api::NewInstance {
        name: instance.name.to_string(),
        project: text(settings.project.as_ref()),
        vcpus: Some(sizes.vcpus),
        memory_mib: Some(sizes.maxmem),
        disks: non_empty(disks.collect()),
        interfaces: non_empty(interfaces.collect()),
        os: Some(instance.os.clone()).filter(|os| !os.is_empty()),
        login,
        cdrom,
        profile: instance.profile.map(to_profile),
        start: Some(instance.admin_state == AdminState::Up),
        notes: Some(settings.notes.clone()).filter(|notes| !notes.is_empty()),
        protected: settings.protected.then_some(true),
        settings: parameters(settings.rows(), &SETTINGS_WITH_FIELDS),
        disk_template: (!instance.disks.is_empty()).then(|| instance.disk_template.to_string()),
        hypervisor: (!is_usual).then(|| instance.hypervisor().to_string()),
        hypervisor_parameters,
        backend_parameters,
        os_parameters,
        tags: non_empty(
            instance.tags.iter().filter(|tag| !is_repair_state(tag)).cloned().collect(),
        ),
        node: None,
        secondary_node: None,
        group: None,
    }
}

fn describe_interface(configuration: &Configuration, nic: &Nic) -> api::NewInterface {
    let network = configuration.networks.iter().find(|network| Some(network.uuid) == nic.network);
    api::NewInterface {
        network: network.map(|network| network.name.to_string()),
        // In a network, the default is an address of its pool.
        ip: text(nic.ip).or(network.map(|_| "none".to_owned())),
        ip6: text(nic.ip6),
        mac: Some(nic.mac.to_string()),
        name: nic.name.clone(),
        link: nic.nicparams.link.clone(),
        vlan: nic.nicparams.vlan.clone(),
        antispoof: nic.firewall.antispoof.map(|checked| to_antispoof(Some(checked))),
        rule_sets: non_empty(texts(&nic.firewall.rule_sets)),
    }
}

fn parameters<'a>(
    rows: impl IntoIterator<Item = (&'a str, String)>,
    except: &[&str],
) -> api::Parameters {
    let rows = rows.into_iter().filter(|(name, _)| !except.contains(name));
    rows.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}
