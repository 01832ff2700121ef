//! Installs an image, an OS, or both.

use gantry_model::config::images::{image_name_of, is_download};
use gantry_model::config::os::OsScript;
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::Step;
use gantry_model::opcodes::InstanceCreate;
use gantry_model::rpc::facts::{FactQuery, TypedQuery};

use super::Source;
use crate::instance::checks::osparams::{OsParams, check_image};
use crate::instance::create::{Plan, kept_locks};
use crate::steps::guest;
use crate::steps::imaging::InstallImage;
use crate::steps::mirror::Replicas;
use crate::steps::os_parameters::OS_IMAGE;
use crate::wrong_input;

/// Checks that there is something to install, and no image if nothing is installed.
pub(super) fn check_arguments(
    op: &InstanceCreate,
    source: &Source,
    params: &OsParams<'_>,
) -> Result<(), Fault> {
    let refuse = |text: String| Err(wrong_input(text));
    let installs = matches!(source, Source::Install);
    let image = op.osparams.get(OS_IMAGE);
    let os = op.os_type.as_deref().unwrap_or_default();
    if os.is_empty() && image.is_none() && installs && !op.forthcoming {
        let typo =
            op.osparams.keys().next().map(|name| format!(" (not {name})")).unwrap_or_default();
        return refuse(format!(
            "No guest OS or OS image specified: give -o OS, -O {OS_IMAGE}=PATH{typo}, or \
             --no-install for empty disks"
        ));
    }
    params.check().and_then(|()| params.check_allowed_for_os(os))?;
    if image_name_of(os).is_some() && installs && op.disks.is_empty() {
        return refuse(format!("{os} needs a disk to copy it to"));
    }
    match image {
        None => Ok(()),
        Some(_) if image_name_of(os).is_some() => {
            refuse(format!("{OS_IMAGE} and {os} cannot be used together"))
        }
        _ if op.no_install => refuse(format!("{OS_IMAGE} and no-install cannot be used together")),
        _ if op.disks.is_empty() => refuse(format!("{OS_IMAGE} needs a disk to copy it to")),
        _ if matches!(source, Source::Adopt) => {
            refuse(format!("{OS_IMAGE} would overwrite the disks that are adopted"))
        }
        Some(location) => check_image(location),
    }
}

pub(super) fn image_query(op: &InstanceCreate) -> Option<FactQuery> {
    let path = op.osparams.get(OS_IMAGE).filter(|location| !is_download(location))?;
    Some(TypedQuery::image(path).into())
}

/// Returns the steps that write `image` to the first disk, and then run the OS scripts.
pub(super) fn steps(plan: &Plan, image: Option<&InstallImage>) -> Vec<Step> {
    let Plan { instance, node, scripts, .. } = plan;
    let mut steps = Vec::new();
    if let Some((image, disk)) = image.zip(instance.disks.first()) {
        let keep = |step: Step| step.keep_locks(kept_locks(instance, true));
        steps.extend(image.preparation_steps().into_iter().map(keep));
        let volume = instance.volume(disk, node.uuid);
        let message = guest::imaging_message(instance, node, disk);
        let write = keep(image.write_step(node.uuid, volume.clone()))
            .with_message(format!("* imaging instance disks...\n{message}"));
        steps
            .extend(Replicas::from_volumes(vec![volume], node.uuid).wrap_in_promotion(vec![write]));
    }
    if let Some(scripts) = scripts {
        steps.extend(scripts.run_steps(OsScript::Create, |step| {
            let message = "* running the instance OS create scripts...";
            step.keep_locks(kept_locks(instance, false)).with_message(message)
        }));
    }
    steps
}
