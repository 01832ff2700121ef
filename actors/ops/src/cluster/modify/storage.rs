//! Checks for changes to the enabled disk templates and hypervisors, and to the storage pools
//! (directories and volume groups).

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, StoragePool};
use gantry_model::config::{Cluster, DiskTemplate, Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts, TypedQuery};

use super::node_checks::online_hosts;
use crate::{format_names, require_answer, wrong_input, wrong_state};

/// Returns the templates that are newly enabled or get another pool, each with its pool. Storage
/// clusters are left to [`storage_clusters`](super::storage_clusters).
fn new_pools<'a>(
    old: &'a Cluster,
    new: &'a Cluster,
) -> impl Iterator<Item = (DiskTemplate, &'a str)> {
    let stored = new
        .enabled_disk_templates
        .iter()
        .filter(|template| template.rules().kind != DiskKind::Fake)
        .filter(|template| !template.has_pool_parameters());
    stored.map(|template| (*template, (template.rules().pool)(new))).filter(|(template, pool)| {
        !old.enabled_disk_templates.contains(template) || *pool != (template.rules().pool)(old)
    })
}

pub(super) fn queries(
    state: &ClusterState,
    old: &Cluster,
    new: &Cluster,
) -> Vec<(NodeUuid, FactQuery)> {
    let pools = new_pools(old, new).filter(|(_, pool)| !pool.is_empty());
    let node_queries = pools.flat_map(|(template, pool)| {
        let pool = StoragePool::named(template, pool);
        let queries = [TypedQuery::free_space(&pool).into(), FactQuery::Node];
        online_hosts(state).flat_map(move |node| queries.clone().map(|query| (node.uuid, query)))
    });
    node_queries.collect()
}

/// Checks that `node` lists `directory`. A node reports free space only for the directories that
/// it lists, not for their subdirectories.
fn check_listed(facts: &Facts, node: &Node, directory: &str) -> Result<(), Fault> {
    if require_answer(facts, node, &TypedQuery::node())?
        .pools
        .iter()
        .any(|pool| pool.name == directory)
    {
        return Ok(());
    }
    Err(wrong_state(format!(
        "node {}: add the line {directory} to the file file-storage-paths in its state directory; \
         it must not be below the old directory",
        node.name
    )))
}

/// Refuses to disable anything that is in use, and refuses a pool that a node lacks. Returns a
/// warning for each node that could not be queried.
pub(super) fn check(
    state: &ClusterState,
    facts: &Facts,
    old: &Cluster,
    new: &Cluster,
) -> Result<Vec<String>, Fault> {
    let check_unused = |field: &str, uses: &dyn Fn(&Instance) -> bool| {
        let users = state.instances.values().filter(|instance| uses(instance));
        match format_names(users.map(|instance| &instance.name)) {
            Some(names) => Err(wrong_state(format!(
                "{field}: these instances use what would be disabled: {names}"
            ))),
            None => Ok(()),
        }
    };
    if new.enabled_hypervisors != old.enabled_hypervisors {
        check_unused("enabled_hypervisors", &|instance| {
            !new.enabled_hypervisors.contains(&instance.hypervisor())
        })?;
    }
    if new.enabled_disk_templates != old.enabled_disk_templates {
        let enabled = &new.enabled_disk_templates;
        check_unused("enabled_disk_templates", &|instance| {
            !enabled.contains(&instance.disk_template)
        })?;
    }
    let mut warnings = Vec::new();
    for (template, pool) in new_pools(old, new) {
        if pool.is_empty() {
            let what =
                if template.is_file_based() { "directory" } else { "volume group (--vg-name)" };
            return Err(wrong_input(format!("disk template {template} needs a {what}")));
        }
        let query = TypedQuery::free_space(&StoragePool::named(template, pool));
        for node in online_hosts(state) {
            match (require_answer(facts, node, &query), facts.get(node.uuid, query.query())) {
                (Ok(_), _) if template.is_file_based() && pool != (template.rules().pool)(old) => {
                    check_listed(facts, node, pool)?;
                }
                (Ok(_), _) => {}
                (Err(fault), Some(Fact::No { .. })) => return Err(fault),
                (Err(fault), _) => warnings.push(format!(" - WARNING: {}", fault.message)),
            }
        }
    }
    Ok(warnings)
}
