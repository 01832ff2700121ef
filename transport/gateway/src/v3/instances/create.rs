//! Creates an instance.

use std::sync::Arc;

use gantry_api as api;
use gantry_model::config::images::{IMAGE_OS, image_name_of};
use gantry_model::config::{DiskTemplate, NICS_MAX, SettingChanges};
use gantry_model::names::{ImageName, ProjectName};
use gantry_model::opcodes::{DiskRequest, InstanceCreate};
use gantry_model::params::{BackendOverrides, CDROM_PARAMS, EMPTY_DRIVE, GuestProfile};
use gantry_model::units::MiB;

use super::login;
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::{Opcodes, one};
use crate::v3::devices::nic_request;
use crate::v3::input::{non_empty, parse, parse_optional};

pub(crate) async fn create(call: Arc<Call>, mut new: api::NewInstance) -> Opcodes {
    let name = parse("/name", &new.name)?;
    let project = parse_optional("/project", new.project)?;
    let rights = &call.caller.rights;
    if !rights.has(Right::Write)
        && project.as_ref().and_then(|name| rights.level_in(name)) < Some(Right::Manage)
    {
        let text = "project must be one in which you are a manager";
        return Err(ApiError::forbidden(text).at("/project"));
    }
    if new.disks.is_empty() {
        new.disk_template.get_or_insert_with(|| DiskTemplate::Diskless.to_string());
    }
    let template = choose_template(&call, new.disk_template, project.as_ref()).await?;
    let login = login::to_parameters(&call, new.login).await?;
    if !login.is_empty() && new.os.as_deref().and_then(image_name_of).is_none() {
        return Err(ApiError::invalid("/login", "it needs an os of the form image:NAME"));
    }
    new.os_parameters.extend(login);
    let has_content = new.os.is_some() || new.os_parameters.contains_key("os-image");
    let start = new.start.unwrap_or(true);
    let mut settings = api::Parameters::new();
    settings.extend(project.map(|name| ("project".to_owned(), name.to_string())));
    settings.extend(new.notes.map(|notes| ("notes".to_owned(), notes)));
    let disks = new
        .disks
        .into_iter()
        .map(|disk| DiskRequest { name: disk.name, ..DiskRequest::new(MiB(disk.size_mib.into())) });
    let mut op = InstanceCreate {
        pnode: parse_optional("/node", new.node)?,
        snode: parse_optional("/secondary_node", new.secondary_node)?,
        group_name: parse_optional("/group", new.group)?,
        hypervisor: parse_optional("/hypervisor", new.hypervisor)?,
        disks: disks.collect(),
        profile: new.profile.map(|profile| match profile {
            api::Profile::Linux => GuestProfile::Linux,
            api::Profile::Windows => GuestProfile::Windows,
        }),
        beparams: BackendOverrides {
            vcpus: new.vcpus,
            maxmem: new.memory_mib,
            minmem: new.memory_mib,
            ..BackendOverrides::default()
        },
        boot_cdrom: start && new.cdrom.is_some() && !has_content,
        no_install: !has_content,
        os_type: new.os,
        osparams: new.os_parameters,
        start,
        tags: new.tags,
        settings: non_empty(settings).map(SettingChanges::from_iter),
        ..InstanceCreate::new(name, template)
    };
    if new.interfaces.len() > NICS_MAX {
        return Err(ApiError::invalid("/interfaces", format!("there can be at most {NICS_MAX}")));
    }
    for (index, interface) in new.interfaces.into_iter().enumerate() {
        op.nics.push(nic_request(&call, &format!("/interfaces/{index}"), interface).await?);
    }
    new.hypervisor_parameters.extend(new.cdrom.as_deref().map(cdrom_parameter).transpose()?);
    for (name, value) in &new.hypervisor_parameters {
        op = op.with_hypervisor_parameter(name, value);
    }
    one(op)
}

/// The requested disk template, or else the project's, or else the cluster's default.
pub(crate) async fn choose_template(
    call: &Call,
    requested: Option<String>,
    project: Option<&ProjectName>,
) -> ApiResult<DiskTemplate> {
    let mut template = parse_optional("/disk_template", requested)?;
    if let Some(name) = project {
        let accounts = call.accounts().await?;
        let unknown = || ApiError::invalid("/project", format!("there is no project {name}"));
        template = template.or(accounts.projects.get(name).ok_or_else(unknown)?.disk_template);
    }
    if template.is_none() {
        template =
            call.client.query_cluster().await?.cluster.enabled_disk_templates.first().copied();
    }
    template.ok_or_else(|| ApiError::invalid("/disk_template", "the cluster has none enabled"))
}

/// The hypervisor parameter that puts an ISO into the first drive, or empties it.
pub(super) fn cdrom_parameter(iso: &str) -> ApiResult<(String, String)> {
    let medium = match iso {
        "" => EMPTY_DRIVE.to_owned(),
        name => [IMAGE_OS, parse::<ImageName>("/cdrom", name)?.as_str()].concat(),
    };
    Ok((CDROM_PARAMS[0].to_owned(), medium))
}
