//! Chooses the nodes of each round.

use gantry_model::ids::NodeUuid;
use gantry_model::messages::RaftMembers;
use gantry_model::names::NodeName;
use gantry_model::workflows::{Departure, RollingSpec, StopPolicy};
use gantry_placement::reboot::NonRedundantMoves;

use crate::steps::allocator::reboot_planner::RebootPlanner;
use crate::workflows::StepInput;
use crate::workflows::emptying::{guests_on, plan_departures};

/// Calls `decide` with the rules that hold in the cluster now.
pub(super) fn with_round_rules<T>(
    spec: &RollingSpec,
    input: &StepInput,
    decide: impl FnOnce(&RoundRules<'_>) -> T,
) -> T {
    let state = &input.state;
    let copies_disks = spec.guests.is_some_and(|rules| rules.stops != StopPolicy::AvoidCopies);
    let moves = if copies_disks { NonRedundantMoves::All } else { NonRedundantMoves::Shared };
    let info_of = |node: NodeUuid| input.report_of(node).map(|report| &report.info);
    // Without a planner, every node gets a round of its own.
    let planner =
        if spec.n_parallel > 1 { RebootPlanner::new(state, &info_of, moves) } else { None };
    let largest_reboot_group = |names: &[&str]| -> Vec<String> {
        let Some(planner) = &planner else { return Vec::new() };
        planner.largest_group(names).into_iter().map(str::to_owned).collect()
    };
    let master = state.master.map(|master| state.name_of_node(master)).unwrap_or_default();
    decide(&RoundRules {
        raft_members: &input.members,
        master: &master,
        local_node: spec.last_node.as_ref().map(NodeName::as_str),
        n_max: spec.n_parallel,
        largest_reboot_group: &largest_reboot_group,
        can_empty_together: &|names| can_empty_together(spec, input, names),
    })
}

/// Whether each guest that could move off its node alone still can. Reboot groups are formed
/// without soft limits.
fn can_empty_together(spec: &RollingSpec, input: &StepInput, names: &[String]) -> bool {
    let Some(rules) = spec.guests else { return true };
    let count_unmoved = |nodes: &[NodeUuid]| {
        let departures = plan_departures(input, rules, nodes, guests_on(input, nodes));
        let departures = departures.unwrap_or_default().into_iter();
        departures.filter(|(_, departure)| !matches!(departure, Departure::Moves(_))).count()
    };
    let nodes = input.state.nodes.values();
    let nodes = nodes.filter(|node| names.iter().any(|name| name == node.name.as_str()));
    let nodes: Vec<NodeUuid> = nodes.map(|node| node.uuid).collect();
    match count_unmoved(&nodes) {
        0 => true,
        together => together <= nodes.iter().map(|node| count_unmoved(&[*node])).sum(),
    }
}

/// The constraints on which nodes may share a round.
pub(super) struct RoundRules<'a> {
    pub(super) raft_members: &'a RaftMembers,
    pub(super) master: &'a str,
    /// The node from which the user is watching. It goes last, because its reboot ends that.
    pub(super) local_node: Option<&'a str>,
    pub(super) n_max: usize,
    /// Returns the largest subset of the given nodes whose guests all fit elsewhere. May be empty.
    pub(super) largest_reboot_group: &'a dyn Fn(&[&str]) -> Vec<String>,
    pub(super) can_empty_together: &'a dyn Fn(&[String]) -> bool,
}

/// Returns how many more voters may be down without losing the quorum.
pub(super) fn n_spare_voters(raft_members: &RaftMembers) -> usize {
    let n_silent =
        raft_members.voters.iter().filter(|voter| raft_members.silent.contains(voter)).count();
    (raft_members.voters.len().saturating_sub(1) / 2).saturating_sub(n_silent)
}

impl RoundRules<'_> {
    /// Chooses the next round, which has at least one node unless `pending` is empty. The first
    /// round has exactly one, so that a wrong command harms only that node.
    pub(super) fn choose_next_round(&self, pending: &[&str], is_first: bool) -> Vec<String> {
        let is_voter = |name: &str| self.raft_members.voters.iter().any(|voter| voter == name);
        let rank =
            |name: &&str| (Some(*name) == self.local_node, *name == self.master, is_voter(name));
        let Some(first) = pending.iter().copied().min_by_key(rank) else { return Vec::new() };
        let is_ordinary = |name: &&str| Some(*name) != self.local_node && *name != self.master;
        let ordinary: Vec<&str> = pending.iter().copied().filter(is_ordinary).collect();
        let is_alone = is_first || self.n_max == 1 || ordinary.len() < 2;
        let mut round = if is_alone { Vec::new() } else { (self.largest_reboot_group)(&ordinary) };
        // At most one voter per round, even if the quorum allows more, to tolerate another failure.
        let mut n_voters_left = n_spare_voters(self.raft_members).min(1);
        round.retain(|name| {
            let fits = !is_voter(name) || n_voters_left > 0;
            n_voters_left -= usize::from(fits && is_voter(name));
            fits
        });
        round.truncate(self.n_max);
        while round.len() > 1 && !(self.can_empty_together)(&round) {
            round.pop();
        }
        if round.is_empty() { vec![first.to_owned()] } else { round }
    }

    /// Plans all rounds, assuming that nothing changes in the meantime.
    pub(super) fn plan_all_rounds(&self, mut pending: Vec<&str>) -> Vec<Vec<String>> {
        let mut rounds: Vec<Vec<String>> = Vec::new();
        while !pending.is_empty() {
            let round = self.choose_next_round(&pending, rounds.is_empty());
            pending.retain(|name| !round.iter().any(|member| member == name));
            rounds.push(round);
        }
        rounds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(nodes: &str, voters: &str, own: &str, n_max: usize) -> String {
        let voters = voters.split(' ').map(str::to_owned).collect();
        let raft_members = RaftMembers { voters, ..RaftMembers::default() };
        // Nodes whose names end in ! cannot be down together with others.
        let together = |names: &[&str]| {
            names
                .iter()
                .filter(|name| !name.ends_with('!'))
                .map(|name| (*name).to_owned())
                .collect()
        };
        let rules = RoundRules {
            raft_members: &raft_members,
            master: "m",
            local_node: Some(own),
            n_max,
            largest_reboot_group: &together,
            can_empty_together: &|names| {
                names.iter().filter(|name| name.ends_with('?')).count() < 2
            },
        };
        let rounds = rules.plan_all_rounds(nodes.split(' ').collect());
        rounds.iter().map(|round| round.join(" ")).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn first_round_has_one_node_and_master_and_local_node_go_last() {
        assert_eq!(rounds("own m a b c d e", "m", "own", 3), "a, b c d, e, m, own");
    }

    #[test]
    fn two_voters_are_never_down_together() {
        assert_eq!(rounds("m v w x y a b", "m v w x y", "m", 9), "a, v b, w, x, y, m");
    }

    #[test]
    fn nodes_that_fit_no_group_go_alone() {
        assert_eq!(rounds("a b! c! d e", "m", "m", 9), "a, d e, b!, c!");
    }

    #[test]
    fn a_round_shrinks_until_its_guests_fit_elsewhere() {
        assert_eq!(rounds("a b c? d? e", "m", "m", 9), "a, b c?, d? e");
    }

    #[test]
    fn unresponsive_voter_reduces_spare_voters() {
        let voters = ["a", "b", "c"].map(String::from).to_vec();
        let mut raft_members = RaftMembers { voters, ..RaftMembers::default() };
        assert_eq!(n_spare_voters(&raft_members), 1);
        raft_members.silent = vec!["c".to_owned()];
        assert_eq!(n_spare_voters(&raft_members), 0);
    }
}
