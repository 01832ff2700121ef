//! Projects.

use std::collections::BTreeMap;

use gantry_api as api;
use gantry_model::accounts::{Project, ProjectChange, Quota, QuotaKind, Resources, Role, UserName};

use crate::{InputError, parse, parse_list, parse_optional};

/// The changes that give the `current` project these settings.
pub fn update(
    patch: api::ProjectPatch,
    current: &Project,
) -> Result<Vec<ProjectChange>, InputError> {
    let mut changes = Vec::from_iter(patch.description.map(ProjectChange::Description));
    if let Some(names) = patch.networks {
        changes.push(ProjectChange::Networks(parse_list("/networks", &names)?));
    }
    if let Some(names) = patch.images {
        changes.push(ProjectChange::Images(parse_list("/images", &names)?));
    }
    if let Some(text) = patch.disk_template {
        let text = Some(text).filter(|text| !text.is_empty());
        changes.push(ProjectChange::DiskTemplate(parse_optional("/disk_template", text)?));
    }
    let quota = patch.quota.unwrap_or_default();
    for (kind, limit) in [
        (QuotaKind::Instances, quota.instances),
        (QuotaKind::Vcpus, quota.vcpus),
        (QuotaKind::Memory, quota.memory_mib),
        (QuotaKind::Disk, quota.disk_mib),
        (QuotaKind::Snapshots, quota.snapshots),
        (QuotaKind::PciDevices, quota.pci_devices),
    ] {
        changes.extend(limit.map(|limit| ProjectChange::Limit(kind, limit)));
    }
    if let Some(members) = patch.members {
        let mut roles: BTreeMap<UserName, Option<Role>> =
            current.members.keys().map(|user| (user.clone(), None)).collect();
        for (index, member) in members.iter().enumerate() {
            let user = parse(&format!("/members/{index}/user"), &member.user)?;
            roles.insert(user, Some(parse_role(member.role)));
        }
        changes.extend(roles.into_iter().map(|(user, role)| ProjectChange::Member(user, role)));
    }
    Ok(changes)
}

/// A role as the cluster stores it.
#[must_use]
pub fn parse_role(role: api::Role) -> Role {
    match role {
        api::Role::Viewer => Role::Viewer,
        api::Role::Operator => Role::Operator,
        api::Role::Manager => Role::Manager,
    }
}

/// The members as the API shows them.
#[must_use]
pub fn to_members(project: &Project) -> Vec<api::Member> {
    let members = project.members.iter().map(|(user, role)| api::Member {
        user: user.to_string(),
        role: match role {
            Role::Viewer => api::Role::Viewer,
            Role::Operator => api::Role::Operator,
            Role::Manager => api::Role::Manager,
        },
    });
    members.collect()
}

/// A quota as the API shows it.
#[must_use]
pub fn to_quota(quota: &Quota) -> api::Quota {
    let limit = |kind| quota.get(&kind).copied();
    api::Quota {
        instances: limit(QuotaKind::Instances),
        vcpus: limit(QuotaKind::Vcpus),
        memory_mib: limit(QuotaKind::Memory),
        disk_mib: limit(QuotaKind::Disk),
        snapshots: limit(QuotaKind::Snapshots),
        pci_devices: limit(QuotaKind::PciDevices),
    }
}

/// What a project uses, as the API shows it.
#[must_use]
pub fn to_resources(used: Resources) -> api::Resources {
    api::Resources {
        instances: used.get(QuotaKind::Instances),
        vcpus: used.get(QuotaKind::Vcpus),
        memory_mib: used.get(QuotaKind::Memory),
        disk_mib: used.get(QuotaKind::Disk),
        snapshots: used.get(QuotaKind::Snapshots),
        pci_devices: used.get(QuotaKind::PciDevices),
    }
}
