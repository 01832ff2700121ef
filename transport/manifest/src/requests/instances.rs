//! Creates and changes instances.

use gantry_api as api;
use gantry_model::config::cloud_init::{CloudInit, SSH_KEYS, USER_DATA};
use gantry_model::config::images::{IMAGE_OS, image_name_of};
use gantry_model::config::{DiskTemplate, NICS_MAX, SettingChanges};
use gantry_model::names::{ImageName, InstanceName, ProjectName};
use gantry_model::opcodes::{
    DiskRequest, InstanceCreate, InstanceRemove, InstanceSetParams, OpRequest,
};
use gantry_model::params::{BackendOverrides, CDROM_PARAMS, EMPTY_DRIVE, GuestProfile};
use gantry_model::tags::TagObject;
use gantry_model::units::{MiB, Millis, Seconds};

use super::devices::nic_request;
use super::{Defaults, tag_changes};
use crate::blame::child;
use crate::{InputError, parse, parse_optional};

/// How long a guest may take to shut down before it goes to the bin. One that ignores the request
/// delays its deletion by this much.
const BIN_SHUTDOWN_TIMEOUT: Millis = Millis(30_000);

/// The opcode that creates an instance. A password must have been hashed into the user data.
pub fn create(
    mut new: api::NewInstance,
    defaults: &Defaults,
) -> Result<InstanceCreate, InputError> {
    let name = parse("/name", &new.name)?;
    let project = parse_optional("/project", new.project)?;
    let disks = new.disks.unwrap_or_default();
    if disks.is_empty() {
        new.disk_template.get_or_insert_with(|| DiskTemplate::Diskless.to_string());
    }
    let template = choose_template(new.disk_template, project.as_ref(), defaults)?;
    let login = login_parameters(new.login)?;
    if !login.is_empty() && new.os.as_deref().and_then(image_name_of).is_none() {
        return Err(InputError::new("/login", "it needs an os of the form image:NAME"));
    }
    new.os_parameters.extend(login);
    let has_content = new.os.is_some() || new.os_parameters.contains_key("os-image");
    let start = new.start.unwrap_or(true);
    set(&mut new.settings, "project", project);
    set(&mut new.settings, "notes", new.notes);
    set(&mut new.settings, "protected", new.protected);
    let mut beparams = BackendOverrides {
        vcpus: new.vcpus,
        maxmem: new.memory_mib,
        minmem: new.memory_mib,
        ..BackendOverrides::default()
    };
    for (name, text) in new.backend_parameters.iter().filter(|(_, text)| *text != "default") {
        let invalid = |error| InputError::new(&child("/backend_parameters", name), error);
        beparams.set(name, text).map_err(invalid)?;
    }
    let to_request = |disk: api::NewDisk| DiskRequest {
        name: disk.name,
        ..DiskRequest::new(MiB(disk.size_mib.into()))
    };
    let mut op = InstanceCreate {
        pnode: parse_optional("/node", new.node)?,
        snode: parse_optional("/secondary_node", new.secondary_node)?,
        group_name: parse_optional("/group", new.group)?,
        hypervisor: parse_optional("/hypervisor", new.hypervisor)?,
        disks: disks.into_iter().map(to_request).collect(),
        profile: new.profile.map(|profile| match profile {
            api::Profile::Linux => GuestProfile::Linux,
            api::Profile::Windows => GuestProfile::Windows,
        }),
        beparams,
        boot_cdrom: start && new.cdrom.as_ref().is_some_and(|iso| !iso.is_empty()) && !has_content,
        no_install: !has_content,
        os_type: new.os,
        osparams: new.os_parameters,
        start,
        tags: new.tags.unwrap_or_default(),
        settings: non_empty(new.settings).map(SettingChanges::from_iter),
        ..InstanceCreate::new(name, template)
    };
    let interfaces = new.interfaces.unwrap_or_default();
    if interfaces.len() > NICS_MAX {
        return Err(InputError::new("/interfaces", format!("there can be at most {NICS_MAX}")));
    }
    for (index, interface) in interfaces.into_iter().enumerate() {
        let nic = nic_request(interface, defaults);
        op.nics.push(nic.map_err(|error| error.below(&format!("/interfaces/{index}")))?);
    }
    new.hypervisor_parameters.extend(new.cdrom.as_deref().map(cdrom_parameter).transpose()?);
    for (name, value) in new.hypervisor_parameters.iter().filter(|(_, text)| *text != "default") {
        op = op.with_hypervisor_parameter(name, value);
    }
    Ok(op)
}

/// The requested disk template, or else the project's, or else the cluster's default.
pub fn choose_template(
    requested: Option<String>,
    project: Option<&ProjectName>,
    defaults: &Defaults,
) -> Result<DiskTemplate, InputError> {
    let mut template = parse_optional("/disk_template", requested)?;
    if let Some(name) = project {
        let unknown = || InputError::new("/project", format!("there is no project {name}"));
        template = template.or(*defaults.projects.get(name).ok_or_else(unknown)?);
    }
    let template = template.or(defaults.disk_template);
    template.ok_or_else(|| InputError::new("/disk_template", "the cluster has none enabled"))
}

/// What [`update`] needs to know of an instance.
#[derive(Clone, Debug)]
pub struct Current {
    pub name: InstanceName,
    /// The effective `minmem`, in MiB.
    pub memory_min: u32,
    /// The effective `maxmem`, in MiB.
    pub memory_max: u32,
    pub disk_template: DiskTemplate,
    pub tags: Vec<String>,
}

/// The opcodes that change an instance. A password must have been hashed into the user data.
pub fn update(patch: api::InstancePatch, current: &Current) -> Result<Vec<OpRequest>, InputError> {
    let name = &current.name;
    let mut backend = patch.backend_parameters;
    set(&mut backend, "vcpus", patch.vcpus);
    if let Some(new) = patch.memory_mib {
        set(&mut backend, "maxmem", Some(new));
        // An instance with a balloon keeps its lower limit.
        if current.memory_min == current.memory_max || current.memory_min > new {
            backend.entry("minmem".to_owned()).or_insert(new.to_string());
        }
    }
    let mut hypervisor = patch.hypervisor_parameters;
    hypervisor.extend(patch.cdrom.as_deref().map(cdrom_parameter).transpose()?);
    let mut os = patch.os_parameters;
    os.extend(login_parameters(patch.login)?);
    let mut settings = patch.settings;
    set(&mut settings, "notes", patch.notes);
    set(&mut settings, "protected", patch.protected);
    let project = patch.project.as_deref().map(|name| if name.is_empty() { "none" } else { name });
    set(&mut settings, "project", project);
    let op = InstanceSetParams {
        beparams: non_empty(backend),
        hvparams: non_empty(hypervisor),
        osparams: non_empty(os),
        settings: non_empty(settings).map(SettingChanges::from_iter),
        ..InstanceSetParams::new(name.clone())
    };
    let mut ops = Vec::from_iter((!op.changes_nothing()).then(|| op.into()));
    let object = TagObject::Instance(name.clone());
    ops.extend(tag_changes(object, &current.tags, patch.add_tags, patch.remove_tags));
    let remote_node = parse_optional("/secondary_node", patch.secondary_node)?;
    match parse_optional("/disk_template", patch.disk_template)? {
        Some(template) if template != current.disk_template => {
            let unchanged = InstanceSetParams::new(name.clone());
            let op = InstanceSetParams { disk_template: Some(template), remote_node, ..unchanged };
            ops.push(op.into());
        }
        None if remote_node.is_some() => {
            let problem = "it needs a disk_template; replace-disks moves the replicas";
            return Err(InputError::new("/secondary_node", problem));
        }
        _ => {}
    }
    Ok(ops)
}

/// The opcode that deletes an instance. Its guest only gets time to shut down if the disks stay.
#[must_use]
pub fn delete(name: InstanceName, use_bin: bool) -> InstanceRemove {
    let shutdown_timeout = Seconds(if use_bin { BIN_SHUTDOWN_TIMEOUT } else { Millis(0) });
    InstanceRemove { shutdown_timeout, use_bin: Some(use_bin), ..InstanceRemove::new(name) }
}

/// The hypervisor parameter that puts an ISO into the first drive, or empties it.
pub(crate) fn cdrom_parameter(iso: &str) -> Result<(String, String), InputError> {
    let medium = match iso {
        "" => EMPTY_DRIVE.to_owned(),
        name => [IMAGE_OS, parse::<ImageName>("/cdrom", name)?.as_str()].concat(),
    };
    Ok((CDROM_PARAMS[0].to_owned(), medium))
}

/// The OS parameters that tell cloud-init about a login.
pub fn login_parameters(login: Option<api::GuestLogin>) -> Result<api::Parameters, InputError> {
    let api::GuestLogin { user, ssh_keys, password, user_data } = login.unwrap_or_default();
    if password.is_some() {
        let problem = "it cannot be compared with its hash; use ssh_keys, or a hash in user_data";
        return Err(InputError::new("/login/password", problem));
    }
    let ssh_keys = (!ssh_keys.is_empty()).then(|| ssh_keys.join("\n"));
    let mut parameters = api::Parameters::new();
    for (pointer, name, value) in [
        ("/login/user", "user", user),
        ("/login/ssh_keys", SSH_KEYS, ssh_keys),
        ("/login/user_data", USER_DATA, user_data),
    ] {
        set(&mut parameters, name, value);
        // A private key that was pasted by mistake must not reach a job or the audit log.
        CloudInit::from_parameters(&parameters).map_err(|error| InputError::new(pointer, error))?;
    }
    Ok(parameters)
}

/// The login in an instance's OS parameters; `None` unless cloud-init sets the guest up.
#[must_use]
pub fn to_login(os: &str, parameters: &api::Parameters) -> Option<api::GuestLogin> {
    image_name_of(os)?;
    let CloudInit { user, ssh_keys, .. } = CloudInit::from_parameters(parameters).ok()??;
    let user_data = parameters.get(USER_DATA).cloned();
    Some(api::GuestLogin { user, ssh_keys, password: None, user_data })
}

/// A profile as the API shows it.
#[must_use]
pub fn to_profile(profile: GuestProfile) -> api::Profile {
    match profile {
        GuestProfile::Linux => api::Profile::Linux,
        GuestProfile::Windows => api::Profile::Windows,
    }
}

fn set(parameters: &mut api::Parameters, name: &str, value: Option<impl ToString>) {
    parameters.extend(value.map(|value| (name.to_owned(), value.to_string())));
}

fn non_empty(changes: api::Parameters) -> Option<api::Parameters> {
    (!changes.is_empty()).then_some(changes)
}
