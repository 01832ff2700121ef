//! Answers the request for the objects that a manifest can describe.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{Configuration, InstanceScope, QueryConfiguration};
use gantry_model::objects::ObjectRef;
use gantry_model::workflows::Provenance;

use crate::state::ClusterState;

/// The approximate size of the instances in one answer. It is half of a frame.
const PAGE_BYTES: usize = 8 << 20;

/// The approximate size of an instance without its OS parameters, which can be far larger.
const INSTANCE_BYTES: usize = 4 << 10;

/// Returns the configuration, with one page of the requested instances.
///
/// # Errors
/// `WrongState` before the cluster's first entry.
pub fn query_configuration(
    state: &ClusterState,
    request: &QueryConfiguration,
) -> Result<Configuration, Fault> {
    let no_cluster = || Fault::new(FaultCode::WrongState, "there is no cluster");
    let cluster = state.cluster.clone().ok_or_else(no_cluster)?;
    let mut objects = Vec::from_iter(cluster.rule_sets.keys().cloned().map(ObjectRef::RuleSet));
    objects.extend(cluster.images.iter().map(|image| ObjectRef::Image(image.name.clone())));
    objects.extend(state.networks.values().map(|network| ObjectRef::Network(network.name.clone())));
    objects.extend(state.accounts.projects.keys().cloned().map(ObjectRef::Project));
    objects.extend(state.repositories.keys().cloned().map(ObjectRef::Repository));
    let versions: BTreeMap<_, _> = objects
        .iter()
        .filter_map(|object| Some((object.clone(), state.version_of(object)?)))
        .collect();

    let mut selected = select(state, &request.instances);
    selected.retain(|instance| instance.deleted.is_none());
    selected.retain(|instance| request.from.is_none_or(|from| instance.uuid >= from));
    let mut n_bytes = 0;
    let fitting = selected.iter().take_while(|instance| {
        n_bytes += INSTANCE_BYTES + instance.osparams.values().map(String::len).sum::<usize>();
        n_bytes <= PAGE_BYTES
    });
    let (page, rest) = selected.split_at(fitting.count().max(1).min(selected.len()));
    objects.extend(page.iter().map(|instance| ObjectRef::Instance(instance.name.clone())));
    let provenance = objects.into_iter().filter_map(|object| {
        let provenance = Provenance::clone(state.provenance.get(&object)?);
        Some((object, provenance))
    });
    Ok(Configuration {
        cluster,
        groups: state.groups.values().cloned().collect(),
        networks: state.networks.values().cloned().collect(),
        projects: state.accounts.projects.clone(),
        repositories: state.repositories.values().map(|stored| stored.redacted()).collect(),
        instances: page.iter().map(|instance| instance.redacted()).collect(),
        versions,
        provenance: provenance.collect(),
        rest: rest.first().map(|instance| instance.uuid),
    })
}

/// Ordered by UUID.
fn select<'a>(state: &'a ClusterState, scope: &InstanceScope) -> Vec<&'a Instance> {
    match scope {
        InstanceScope::All => state.instances.values().map(Arc::as_ref).collect(),
        InstanceScope::None => Vec::new(),
        InstanceScope::Project(project) => state.instances_in_project(project),
        InstanceScope::One(name) => Vec::from_iter(state.instance_by_name(name).map(Arc::as_ref)),
    }
}
