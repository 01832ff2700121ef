//! Derives a guest's cloud-init seed and metadata from its OS parameters.

use gantry_engine::state::ClusterState;
use gantry_model::config::cloud_init::{CloudInit, PARAMETERS};
use gantry_model::config::images::image_name_of;
use gantry_model::config::metadata::Metadata;
pub(crate) use gantry_model::config::os::OS_IMAGE;
use gantry_model::config::os::base_os_name;
use gantry_model::config::{Cluster, Instance};
use gantry_model::errors::Fault;
use gantry_model::params::PrivateParams;

use crate::steps::guest;
use crate::wrong_input;

/// Builds the cloud-init seed of an instance whose OS is an image. The image need not exist any
/// more.
///
/// A plain `os-image` gets a seed only if a cloud-init parameter is set: it may be the disk of a
/// machine that is already set up, whose host keys cloud-init would replace.
pub(crate) fn build_cloud_init(
    cluster: &Cluster,
    instance: &Instance,
) -> Result<Option<Box<CloudInit>>, Fault> {
    let parameters = if image_name_of(&instance.os).is_some() {
        cluster.settings.os.effective_parameters(&instance.os, &instance.osparams)
    } else {
        let mut instance_params = instance.osparams.clone();
        let is_plain_image = instance.os.is_empty() && instance_params.contains_key(OS_IMAGE);
        instance_params.retain(|name, _| PARAMETERS.contains(&name.as_str()));
        if !is_plain_image || instance_params.is_empty() {
            return Ok(None);
        }
        instance_params
    };
    let seed =
        CloudInit::from_parameters(&parameters).map_err(|error| wrong_input(error.to_string()))?;
    Ok(seed.map(Box::new))
}

pub(crate) fn private_parameter_error(name: &str) -> Fault {
    wrong_input(format!(
        "OS parameter {name}: the parameters of an image cannot be private or secret"
    ))
}

/// The instance's private OS parameters, merged over the cluster's private defaults. A public
/// parameter of the instance also overrides a private default.
pub(crate) fn private_parameters(state: &ClusterState, instance: &Instance) -> PrivateParams {
    let levels = [base_os_name(&instance.os), &instance.os].map(|os| state.os_private.get(os));
    let defaults = levels
        .into_iter()
        .flatten()
        .fold(PrivateParams::default(), |merged, level| merged.merged_with(level));
    defaults
        .filter(|name| !instance.osparams.contains_key(name))
        .merged_with(&instance.osparams_private)
}

/// The data that the metadata service gives the guest. `None` if the guest has no NIC to reach it.
pub(crate) fn build_metadata(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Option<Box<Metadata>>, Fault> {
    if !instance.nics.iter().any(|nic| nic.is_for_communication()) {
        return Ok(None);
    }
    let os = instance.os.clone();
    let private = private_parameters(state, instance);
    let public = guest::cluster(state)?.settings.os.effective_parameters(&os, &instance.osparams);
    Ok(Some(Box::new(Metadata { os, public, private })))
}
