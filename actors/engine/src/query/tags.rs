//! Tag search across all taggable objects, as in `gnt-cluster search-tags`.

use gantry_model::messages::FoundTag;
use gantry_model::query::Pattern;

use crate::state::ClusterState;

/// Returns every tag that matches the pattern with the Ganeti path of its object, sorted by path
/// and tag.
#[must_use]
pub fn search_tags(state: &ClusterState, pattern: &Pattern) -> Vec<FoundTag> {
    let mut found = Vec::new();
    let mut search = |path: String, tags: &[String]| {
        let tags = tags.iter().filter(|tag| pattern.is_match(tag));
        found.extend(tags.map(|tag| FoundTag { path: path.clone(), tag: tag.clone() }));
    };
    if let Some(cluster) = &state.cluster {
        search("/cluster".into(), &cluster.tags);
    }
    for instance in state.instances.values() {
        search(format!("/instances/{}", instance.name), &instance.tags);
    }
    for node in state.nodes.values() {
        search(format!("/nodes/{}", node.name), &node.tags);
    }
    for group in state.groups.values() {
        search(format!("/nodegroup/{}", group.name), &group.tags);
    }
    for network in state.networks.values() {
        search(format!("/network/{}", network.name), &network.tags);
    }
    found.sort();
    found
}
