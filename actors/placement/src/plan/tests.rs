//! Checks that plans for random clusters are feasible, lower the score, and are deterministic.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{NoObserver, Plan, PlanOptions, SearchObserver, plan, schedule};
use crate::balance::{BalanceOptions, SteepestDescent, Step};
use crate::cluster::{Cluster, Layout, Move, N1Rules, PrepareOptions};
use crate::index::NodeIdx;
use crate::score::{Balance, score_lower_bound};
use crate::test_clusters::{TestCluster, random_cluster};
use crate::text::{DuplicateNames, read};

const SEEDS: std::ops::Range<u64> = 0..25;

/// A budget that finds some moves and is still fast in a debug build.
fn quick_options() -> PlanOptions {
    PlanOptions { n_visits_max: Some(1000), ..PlanOptions::default() }
}

fn score(sample: &TestCluster, plan: &Plan) -> f64 {
    Balance::new(&sample.cluster, &plan.layout, &sample.nodes).score()
}

/// Applies the moves in sequence, as Ganeti would, and returns the final score.
#[track_caller]
fn replay(sample: &TestCluster, steps: &[Step]) -> f64 {
    let mut layout = sample.layout.clone();
    let mut score = Balance::new(&sample.cluster, &layout, &sample.nodes).score();
    for step in steps {
        assert_eq!(layout.placement(step.instance), step.from, "wrong source: {step:?}");
        let change = layout.try_move(&sample.cluster, step.instance, step.action, false);
        let change = change.unwrap_or_else(|reason| panic!("{step:?} is refused: {reason:?}"));
        assert_eq!(change.placement, step.to, "{step:?}");
        layout.apply(&sample.cluster, &change);
        let after = Balance::new(&sample.cluster, &layout, &sample.nodes).score();
        assert!(after < score, "{step:?} is not worth it: {score} {after}");
        assert!((after - step.score).abs() < 1e-6, "the real score is {after}: {step:?}");
        score = after;
    }
    score
}

#[test]
fn every_step_is_possible_and_lowers_the_score() {
    let mut n_steps = 0;
    for seed in SEEDS {
        let sample = random_cluster(seed);
        let plan =
            plan(&sample.cluster, &sample.layout, &sample.nodes, &quick_options(), &NoObserver);
        let end = replay(&sample, &plan.steps);
        assert!((end - score(&sample, &plan)).abs() < 1e-9, "seed {seed}");
        assert!(
            end >= score_lower_bound(&sample.cluster, &sample.layout, &sample.nodes),
            "seed {seed}"
        );
        n_steps += plan.steps.len();
    }
    assert!(n_steps > 50, "only {n_steps} steps were checked");
}

#[test]
fn a_plan_is_at_least_as_balanced_as_steepest_descent() {
    for seed in SEEDS {
        let sample = random_cluster(seed);
        let options = BalanceOptions::default();
        let mut steepest =
            SteepestDescent::new(&sample.cluster, sample.layout.clone(), &sample.nodes, &options);
        while steepest.step().is_some() {}
        let plan =
            plan(&sample.cluster, &sample.layout, &sample.nodes, &quick_options(), &NoObserver);
        let planned = score(&sample, &plan);
        let baseline = steepest.score();
        assert!(planned <= baseline + 1e-8, "{planned} is above {baseline}, seed {seed}");
    }
}

#[test]
fn sets_of_jobs_share_no_node_and_can_run_in_their_order() {
    for seed in SEEDS {
        let sample = random_cluster(seed);
        let options = quick_options();
        let plan = plan(&sample.cluster, &sample.layout, &sample.nodes, &options, &NoObserver);
        let cluster = &sample.cluster;
        let layout = &sample.layout;
        let schedule =
            schedule(cluster, layout, &sample.nodes, &plan.steps, &options.balance, 100.0);
        for set in &schedule.sets {
            let nodes = |step: &Step| {
                let mut nodes: Vec<NodeIdx> = step.from.nodes().chain(step.to.nodes()).collect();
                nodes.sort_unstable();
                nodes.dedup();
                nodes
            };
            let mut used_nodes: Vec<NodeIdx> = set.iter().flat_map(nodes).collect();
            let n_nodes = used_nodes.len();
            used_nodes.sort_unstable();
            used_nodes.dedup();
            assert_eq!(
                used_nodes.len(),
                n_nodes,
                "two jobs of a set use the same node, seed {seed}"
            );
        }
        let in_order: Vec<Step> = schedule.sets.concat();
        assert_eq!(in_order.len(), plan.steps.len(), "seed {seed}");
        let end = replay(&sample, &in_order);
        assert!((end - score(&sample, &plan)).abs() < 1e-9, "seed {seed}");
    }
}

#[test]
fn the_same_seed_gives_the_same_plan() {
    for seed in SEEDS.take(8) {
        let sample = random_cluster(seed);
        let options = PlanOptions { seed, ..quick_options() };
        let plan =
            || plan(&sample.cluster, &sample.layout, &sample.nodes, &options, &NoObserver).steps;
        assert_eq!(plan(), plan());
    }
}

/// Stops the search after a given number of polls.
struct StopAfter {
    n_polls: AtomicUsize,
    n_polls_max: usize,
}

impl SearchObserver for StopAfter {
    fn should_stop(&self) -> bool {
        self.n_polls.fetch_add(1, Ordering::Relaxed) >= self.n_polls_max
    }
}

#[test]
fn a_stopped_search_returns_a_feasible_plan() {
    for (seed, n_polls_max) in SEEDS.zip([0, 1, 2, 5, 20, 100, 400].into_iter().cycle()) {
        let sample = random_cluster(seed);
        let observer = StopAfter { n_polls: AtomicUsize::new(0), n_polls_max };
        let plan =
            plan(&sample.cluster, &sample.layout, &sample.nodes, &quick_options(), &observer);
        replay(&sample, &plan.steps);
    }
}

#[test]
fn a_forthcoming_instance_is_not_moved_into_an_exclusion_tag_conflict() {
    // The second node has more free capacity and as many instances with the tag as the first.
    let file = "\
        default|g|preferred||\n\n\
        n1|65536|1024|56320|1000000|900000|16|N|g|1||N|0|1|1.0\n\
        n2|65536|1024|56320|1000000|900000|16|N|g|1||N|0|1|1.0\n\n\
        web1|8192|100000|1|running|Y|n1||plain|service:web|1|-|N\n\
        web2|8192|100000|1|running|Y|n2||plain|service:web|1|-|N\n\
        mail1|8192|1000|4|running|Y|n1||plain||1|-|Y\n\
        web3|8192|1000|4|running|Y|n1|n2|drbd|service:web|1|-|Y\n\n\
        htools:iextags:service\n";
    let description = read(file, DuplicateNames::Reject).expect("it is well-formed");
    let cluster = Cluster::new(description, &PrepareOptions::default()).expect("nothing unknown");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    let options = BalanceOptions::default();
    let ganeti_step = SteepestDescent::new(&cluster, layout.clone(), &nodes, &options).step();
    assert_eq!(ganeti_step.map(|step| step.action), Some(Move::Failover), "Ganeti moves it");
    let options = PlanOptions { cost_weight: Some(0.0), ..quick_options() };
    assert_eq!(plan(&cluster, &layout, &nodes, &options, &NoObserver).steps, []);
}
