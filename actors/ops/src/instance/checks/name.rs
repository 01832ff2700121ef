//! The optional checks of a new instance name.
//!
//! The name must resolve on the master, and no machine may answer at its address. A short name is
//! replaced by the full one when the job is submitted, because jobs lock instances by name.

use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::names::InstanceName;
use gantry_model::rpc::facts::{Fact, FactQuery, Facts};

use crate::{require_fact, wrong_input};

pub(crate) struct NameCheck<'a> {
    pub(crate) name: &'a InstanceName,
    pub(crate) name_check: bool,
    pub(crate) ip_check: bool,
}

impl NameCheck<'_> {
    pub(crate) fn check_arguments(&self) -> Result<(), Fault> {
        if self.ip_check && !self.name_check {
            Err(wrong_input("ip_check: the address check needs the name check"))
        } else {
            Ok(())
        }
    }

    pub(crate) fn query(&self, state: &ClusterState) -> Option<(NodeUuid, FactQuery)> {
        let name = self.name.to_string();
        let must_be_free = self.ip_check;
        Some((state.master.filter(|_| self.name_check)?, FactQuery::Host { name, must_be_free }))
    }

    /// Checks the answer of whichever node was queried, because the master may have changed since.
    pub(crate) fn check(state: &ClusterState, facts: &Facts) -> Result<(), Fault> {
        let answer =
            facts.answers.iter().find(|(_, query, _)| matches!(query, FactQuery::Host { .. }));
        if let Some((node, FactQuery::Host { name, .. }, fact)) = answer
            && let Some(node) = state.nodes.get(node)
            && let Fact::Host { canonical_name, .. } = require_fact(Some(fact), node)?
            && !canonical_name.eq_ignore_ascii_case(name)
        {
            return Err(wrong_input(format!(
                "Resolved hostname '{canonical_name}' does not look the same as given hostname \
                 '{name}'"
            )));
        }
        Ok(())
    }
}

/// Returns the address that the name check resolved, for `ip=auto`.
pub(crate) fn resolved_address(facts: &Facts) -> Result<IpAddr, Fault> {
    let address = facts.answers.iter().find_map(|(_, _, fact)| match fact {
        Fact::Host { address, .. } => Some(*address),
        _ => None,
    });
    address.ok_or_else(|| wrong_input("ip=auto needs a new instance with a name check"))
}

#[cfg(test)]
mod tests {
    use gantry_model::opcodes::InstanceCreate;
    use serde_json::json;

    use crate::fixture::Fixture;
    use crate::samples::create;
    use crate::samples::model::{op, with_nics};

    // covers: S49 C219
    #[test]
    fn a_name_must_resolve_only_if_it_is_checked() {
        let rename = |name_check| {
            let names = ("web1", "unknown.example");
            let fields =
                json!({ "instance_name": names.0, "new_name": names.1, "name_check": name_check });
            op("INSTANCE_RENAME", fields)
        };
        assert!(Fixture::with_instance().check_error(rename(true)).1.contains("does not resolve"));
        Fixture::with_instance().run(rename(false));
    }

    #[test]
    fn the_alias_of_another_host_is_refused() {
        let fields = json!({ "instance_name": "web1", "new_name": "alias", "name_check": true });
        let (_, message) = Fixture::with_instance().check_error(op("INSTANCE_RENAME", fields));
        assert!(message.contains("'other' does not look the same"), "{message}");
    }

    // covers: C221
    #[test]
    fn an_interface_can_get_the_address_of_the_name() {
        let mut fixture = Fixture::new();
        let op = with_nics(create(), json!([{ "ip": "auto" }]));
        assert!(
            fixture.check_error(op.clone()).1.contains("needs a new instance with a name check")
        );
        fixture.run(InstanceCreate { name_check: true, ..op });
        let instance = fixture.state.instances.values().next().expect("created");
        assert_eq!(instance.nics[0].ip, Some([192, 0, 2, 99].into()));
    }
}
