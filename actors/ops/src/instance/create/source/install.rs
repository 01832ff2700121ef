//! The initial content of a new instance's disks: an image, an OS, both, or nothing.

use gantry_engine::state::ClusterState;
use gantry_model::config::images::{image_name_of, is_download};
use gantry_model::config::{Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};

use super::disks;
use super::import::is_import;
use crate::instance::checks::osparams::{OsParams, check_image};
use crate::os::OsScripts;
use crate::steps::os_parameters::OS_IMAGE;
use crate::{os, wrong_input};

pub(super) fn check_arguments(op: &InstanceCreate) -> Result<(), Fault> {
    let refuse = |text: String| Err(wrong_input(text));
    let params = OsParams::new(&op.osparams, &op.osparams_private, &op.osparams_secret);
    if is_import(op) {
        if op.profile.is_some() || op.boot_cdrom {
            return refuse("profile and boot_cdrom need mode create".to_owned());
        }
        return params.check();
    }
    let image = requested_image(op);
    let os = op.os_type.as_deref().unwrap_or_default();
    if os.is_empty() && image.is_none() && should_install(op) && !op.forthcoming {
        let typo =
            op.osparams.keys().next().map(|name| format!(" (not {name})")).unwrap_or_default();
        return refuse(format!(
            "No guest OS or OS image specified: give -o OS, -O {OS_IMAGE}=PATH{typo}, or \
             --no-install for empty disks"
        ));
    }
    params.check().and_then(|()| params.check_allowed_for_os(os))?;
    if image_name_of(os).is_some() && should_install(op) && op.disks.is_empty() {
        return refuse(format!("{os} needs a disk to copy it to"));
    }
    match image {
        None => Ok(()),
        Some(_) if image_name_of(os).is_some() => {
            refuse(format!("{OS_IMAGE} and {os} cannot be used together"))
        }
        _ if op.no_install => refuse(format!("{OS_IMAGE} and no-install cannot be used together")),
        _ if op.disks.is_empty() => refuse(format!("{OS_IMAGE} needs a disk to copy it to")),
        _ if disks::is_adoption(op) => {
            refuse(format!("{OS_IMAGE} would overwrite the disks that are adopted"))
        }
        Some(location) => check_image(location),
    }
}

/// Returns the image to write. An import keeps the parameter for a reinstall, but does not use it.
fn requested_image(op: &InstanceCreate) -> Option<&String> {
    op.osparams.get(OS_IMAGE).filter(|_| !is_import(op))
}

/// Whether anything is installed on the disks. If not, the instance's OS is only a label.
pub(super) fn should_install(op: &InstanceCreate) -> bool {
    !op.no_install && !disks::is_adoption(op) && !is_import(op)
}

pub(super) fn runs_scripts(op: &InstanceCreate) -> bool {
    let os = op.os_type.as_deref().unwrap_or_default();
    !op.no_install
        && !disks::is_adoption(op)
        && os::has_scripts(os, op.disk_template, op.disks.len())
}

/// Returns the OS scripts that install or import the instance. An import needs no helper guest.
pub(super) fn plan_scripts(
    op: &InstanceCreate,
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<Option<OsScripts>, Fault> {
    if !runs_scripts(op) {
        return Ok(None);
    }
    let timeouts =
        (!is_import(op)).then_some([op.helper_startup_timeout.0, op.helper_shutdown_timeout.0]);
    OsScripts::for_install(
        state,
        facts,
        instance,
        node,
        &op.osparams_secret,
        op.force_variant,
        timeouts,
    )
    .map(Some)
}

/// Returns the queries for the primary node.
pub(super) fn queries(op: &InstanceCreate) -> impl Iterator<Item = FactQuery> {
    // A clone keeps the parameter for a reinstall, and its node need not have the image.
    let image = requested_image(op)
        .filter(|location| !op.no_install && !is_download(location))
        .map(|path| TypedQuery::image(path).into());
    image.into_iter().chain(runs_scripts(op).then_some(FactQuery::OsDefinitions))
}
