//! OP_TAGS_SEARCH: finds the tags that match a pattern.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::{TagMatch, TagsSearch};
use gantry_model::rpc::facts::Facts;

use crate::read_only::ReadOnlyOpcode;
use crate::wrong_input;

impl ReadOnlyOpcode for TagsSearch {
    fn compute(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        let pattern = gantry_model::query::Pattern::new(&self.pattern).map_err(wrong_input)?;
        let hits = gantry_engine::query::search_tags(state, &pattern).into_iter();
        Ok(hits.map(|hit| TagMatch { path: hit.path, tag: hit.tag }).collect())
    }
}
