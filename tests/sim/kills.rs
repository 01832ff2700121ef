//! Kills random actors of a simulated cluster, as a panic would.
//!
//! No kind of actor is named here: the victims are chosen from the actors that exist. The kills
//! have their own random numbers, so they do not change which other faults a seed draws.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_link::sim::SimRng;
use gantry_runtime::RESTARTS_WINDOW;
use gantry_sim::derive_seed;
use gantry_wire::ActorPath;
use tokio::time::Instant;

use crate::{MachineNumber, SimCluster};

/// How many of a thousand runs kill actors. The others leave long-lived actors undisturbed.
const KILLING_RUNS_PER_MILLE: u16 = 600;

/// Shortest and longest mean time between kills. With longer times, a run ends before it has killed
/// each kind; with shorter ones, few jobs get far.
const KILL_INTERVAL: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// An actor of one machine.
type Victim = (MachineNumber, ActorPath);

/// Kills the actors of one run.
pub(super) struct ActorKiller {
    rng: SimRng,
    n_machines: usize,
    mean_interval: Duration,
    /// `None` if this run kills no actors.
    next_kill: Option<Instant>,
    /// An actor is spared for one supervision window after a kill. Otherwise it could exceed its
    /// restart limit, and that is meant to stop it for good.
    killed_at: BTreeMap<Victim, Instant>,
    /// The number of kills, by kind of actor.
    pub(super) counts: BTreeMap<&'static str, u64>,
}

impl ActorKiller {
    pub(super) fn new(seed: u64, n_machines: usize) -> Self {
        let mut rng = SimRng::new(derive_seed(seed, "actor kills", 0));
        let [shortest, longest] = KILL_INTERVAL;
        let mean_interval = rng.between(shortest, longest);
        let next_kill = rng.chance(KILLING_RUNS_PER_MILLE).then(|| Instant::now() + mean_interval);
        let killed_at = BTreeMap::new();
        Self { rng, n_machines, mean_interval, next_kill, killed_at, counts: BTreeMap::new() }
    }

    /// Kills an actor, if it is time to.
    pub(super) fn tick(&mut self, cluster: &SimCluster) {
        let now = Instant::now();
        if self.next_kill.is_none_or(|due| now < due) {
            return;
        }
        self.next_kill = Some(now + self.rng.between(Duration::ZERO, self.mean_interval * 2));
        self.killed_at.retain(|_, at| now.duration_since(*at) < RESTARTS_WINDOW);
        let candidates = self.list_candidates(cluster);
        let kinds: Vec<&'static str> = candidates.keys().copied().collect();
        let Some(kind) = self.choose_kind(&kinds) else { return };
        let victims = &candidates[kind];
        let (machine, path) = victims[self.rng.below(victims.len())].clone();
        tracing::info!(machine = machine.0, %path, "killing an actor");
        if cluster.kill_actor(machine, &path) {
            *self.counts.entry(kind).or_default() += 1;
            self.killed_at.insert((machine, path), now);
        }
    }

    /// The actors that may be killed now, by kind.
    fn list_candidates(&self, cluster: &SimCluster) -> BTreeMap<&'static str, Vec<Victim>> {
        let mut candidates: BTreeMap<&'static str, Vec<Victim>> = BTreeMap::new();
        for machine in (1..=self.n_machines).map(MachineNumber) {
            for actor in cluster.list_actors(machine) {
                let victim = (machine, actor.path);
                if !self.killed_at.contains_key(&victim) {
                    candidates.entry(actor.kind).or_default().push(victim);
                }
            }
        }
        candidates
    }

    /// Chooses among the kinds that were killed least often, so that a kind whose actors are rare
    /// or short-lived is killed when it is seen.
    fn choose_kind(&mut self, kinds: &[&'static str]) -> Option<&'static str> {
        let n_kills = |kind: &'static str| self.counts.get(kind).copied().unwrap_or_default();
        let fewest = kinds.iter().copied().map(n_kills).min()?;
        let rarest: Vec<&'static str> =
            kinds.iter().copied().filter(|&kind| n_kills(kind) == fewest).collect();
        self.rng.choose(&rarest)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use gantry_runtime::simulate;

    use super::*;

    #[test]
    fn every_kind_of_actor_that_exists_is_killed() {
        simulate(async {
            let cluster = SimCluster::new(1, 1).await;
            let actors = cluster.list_actors(MachineNumber(1));
            let kinds: BTreeSet<&'static str> = actors.iter().map(|actor| actor.kind).collect();
            assert!(kinds.contains("hypervisor"), "{kinds:?}");
            let mut killer = ActorKiller::new(1, 1);
            for _ in &kinds {
                killer.next_kill = Some(Instant::now());
                killer.tick(&cluster);
            }
            assert_eq!(killer.counts.into_keys().collect::<BTreeSet<_>>(), kinds);
        });
    }
}
