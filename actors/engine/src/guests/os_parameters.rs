//! Derives a guest's cloud-init seed and metadata from its OS parameters.

use gantry_model::config::cloud_init::{CloudInit, HOST_KEY_SEED, PARAMETERS};
use gantry_model::config::images::image_name_of;
use gantry_model::config::metadata::Metadata;
use gantry_model::config::os::{OS_IMAGE, base_os_name};
use gantry_model::config::{Cluster, Instance};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::PrivateParams;

use crate::state::ClusterState;

/// Builds the cloud-init seed of an instance whose OS is an image. The image need not exist any
/// more.
///
/// A plain `os-image` gets a seed only if a cloud-init parameter is set: it may be the disk of a
/// machine that is already set up, whose host keys cloud-init would replace.
///
/// # Errors
/// `WrongInput` if a parameter is invalid.
pub fn build_cloud_init(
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
    let seed = CloudInit::from_parameters(&parameters)
        .map_err(|error| Fault::new(FaultCode::WrongInput, error.to_string()))?;
    Ok(seed.map(Box::new))
}

/// The instance's private OS parameters, merged over the cluster's private defaults. A public
/// parameter of the instance also overrides a private default.
#[must_use]
pub fn private_parameters(state: &ClusterState, instance: &Instance) -> PrivateParams {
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
pub(super) fn build_metadata(
    state: &ClusterState,
    cluster: &Cluster,
    instance: &Instance,
) -> Option<Box<Metadata>> {
    if !instance.nics.iter().any(|nic| nic.is_for_communication()) {
        return None;
    }
    let os = instance.os.clone();
    // With the seed, a guest could compute the host keys of its clones.
    let private = private_parameters(state, instance).filter(|name| name != HOST_KEY_SEED);
    let public = cluster.settings.os.effective_parameters(&os, &instance.osparams);
    Some(Box::new(Metadata { os, public, private }))
}
