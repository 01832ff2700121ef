//! Remembers what the nodes have answered during one plan.
//!
//! A plan changes nothing on a node, so a second answer would only cost time. A file with hundreds
//! of instances asks the same questions for each, and would wait for a dead node as often.

use std::cell::RefCell;
use std::collections::HashMap;

use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};

use super::Queries;
use crate::context::MasterContext;
use crate::job::gather_facts;

#[derive(Default)]
pub(super) struct Answers(RefCell<HashMap<(NodeUuid, FactQuery), Fact>>);

impl Answers {
    /// Like [`gather_facts`], but sends only the queries that are new, each as `adapt` returns it.
    pub(super) async fn gather(
        &self,
        context: &MasterContext,
        mut queries: Queries,
        adapt: impl Fn(&FactQuery) -> FactQuery,
    ) -> Facts {
        let mut new = Vec::from_iter(queries.iter().map(|(node, query)| (*node, adapt(query))));
        new.retain(|query| !self.0.borrow().contains_key(query));
        let Facts { now, seed, answers } = gather_facts(context.clone(), new).await;
        let mut known = self.0.borrow_mut();
        known.extend(answers.into_iter().map(|(node, query, fact)| ((node, query), fact)));
        // A job gets its answers in this order too.
        queries.sort_by_key(|(node, _)| *node);
        let answers = queries.into_iter().filter_map(|(node, query)| {
            let fact = known.get(&(node, adapt(&query)))?.clone();
            Some((node, query, fact))
        });
        Facts { now, seed, answers: answers.collect() }
    }
}
