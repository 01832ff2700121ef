//! Checks that the binary search finds the same size as a linear search.

use proptest::prelude::*;

use super::*;
use crate::allocate::{AllocateOptions, Targets};
use crate::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use crate::description::{Disk, DiskTemplate, InstanceStatus};
use crate::index::NodeIdx;
use crate::simulated::simulate_cluster;

/// The reference for [`SizeSearch::find_next_size`]: a linear search that skips no size.
fn search_linearly(
    sizes: &mut SizeSearch<'_, '_>,
    instance: &Instance,
    mut failures: FailCounts,
) -> Option<Instance> {
    let mut steps = vec![instance.clone()];
    let last = |steps: &[Instance]| steps.last().expect("the first").clone();
    while let Some(smaller) =
        reasons_by_frequency(&failures).next().and_then(|lacking| shrink(&last(&steps), lacking, 1))
    {
        let (fits, reasons) = sizes.try_step(&smaller);
        if fits {
            return Some(smaller);
        }
        failures = reasons;
        steps.push(smaller);
    }
    let mut dead_ends = BTreeSet::new();
    steps.iter().rev().find_map(|instance| {
        let (_, failures) = sizes.try_size(instance, true);
        reasons_by_frequency(&failures).find_map(|lacking| {
            let mut smaller = instance.clone();
            while dead_ends.insert((instance_size(&smaller), lacking)) {
                let (fits, failures) = sizes.try_size(&smaller, true);
                if fits {
                    return Some(smaller);
                }
                if failures.count(lacking) == 0 {
                    return None;
                }
                smaller = shrink(&smaller, lacking, 1)?;
            }
            None
        })
    })
}

fn instance(
    memory_mib: i64,
    disk_sizes_mib: &[i64],
    n_vcpus: i64,
    template: DiskTemplate,
) -> Instance {
    Instance {
        name: "new".to_owned(),
        memory_mib,
        disk_mib: disk_sizes_mib.iter().sum(),
        disks: disk_sizes_mib.iter().map(|&size_mib| Disk { size_mib, n_spindles: None }).collect(),
        n_vcpus,
        status: InstanceStatus::Running,
        auto_balance: true,
        is_pinned: false,
        constraints: Default::default(),
        primary: NodeIdx(0),
        secondary: None,
        template,
        tags: Vec::new(),
        spindle_use: 1,
        networks: Vec::new(),
        is_forthcoming: false,
    }
}

/// Memory, disk space and CPUs of a node or an instance.
fn sizes() -> impl Strategy<Value = (i64, i64, i64)> {
    (100_i64..6_000, 300_i64..20_000, 1_i64..12)
}

proptest! {
    #[test]
    fn binary_search_finds_the_same_size_as_linear_search(
        groups in proptest::collection::vec((1_usize..5, sizes()), 1..3),
        bounds in proptest::collection::vec((sizes(), sizes()), 1..4),
        placed in sizes(),
        wanted in sizes(),
        second_disk_mib in proptest::option::of(300_i64..9_000),
        template in prop_oneof![
            Just(DiskTemplate::Drbd), Just(DiskTemplate::Plain), Just(DiskTemplate::Rbd)
        ],
        capacity_checks: bool,
    ) {
        let group = |(n, (memory, disk, cpus)): &(usize, (i64, i64, i64))| {
            format!("p,{n},{disk},{memory},{cpus}")
        };
        let texts: Vec<String> = groups.iter().map(group).collect();
        let mut description = simulate_cluster(&texts).expect("the specifications are valid");
        for group in &mut description.groups {
            let usual = group.policy.bounds[0];
            group.policy.bounds = bounds.iter().map(|(a, b)| {
                let mut bounds = usual;
                bounds.min.memory_mib = a.0.min(b.0);
                bounds.max.memory_mib = a.0.max(b.0);
                bounds.min.disk_mib = a.1.min(b.1);
                bounds.max.disk_mib = a.1.max(b.1);
                bounds.min.n_cpus = a.2.min(b.2);
                bounds.max.n_cpus = a.2.max(b.2);
                bounds
            }).collect();
        }
        let mut cluster = Cluster::new(description, &PrepareOptions::default()).expect("no names");
        let layout = Layout::from_description(&cluster, N1Rules::default());
        let nodes: Vec<NodeIdx> = cluster.nodes().collect();
        let options = AllocateOptions { capacity_checks, ..AllocateOptions::default() };
        let n_nodes = if template == DiskTemplate::Drbd { 2 } else { 1 };
        let targets = Targets::select(&cluster, &nodes, &options, n_nodes, true);
        let mut filler = Filler::new(&mut cluster, &targets, &options);
        let (memory, disk, cpus) = placed;
        let usual = instance(memory, &[disk], cpus, template);
        let filled = filler.fill(FillResult::new(layout), &usual, Some(3));
        let (memory, disk, cpus) = wanted;
        let disks: Vec<i64> = [disk].into_iter().chain(second_disk_mib).collect();
        let wanted = instance(memory, &disks, cpus, template);
        let failures = filler.attempt(&filled, &wanted, capacity_checks).failures;
        filler.cluster.remove_last_instance();
        let found = SizeSearch::new(&mut filler, &filled).find_next_size(&wanted, failures);
        let mut search = SizeSearch::new(&mut filler, &filled);
        let expected = search_linearly(&mut search, &wanted, failures);
        prop_assert_eq!(found, expected);
    }
}
