//! Benchmarks emptying a node of small emulated guests, against migrating one after the other.

use std::num::NonZeroUsize;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::child::busy_cpu_us;
use crate::daemon_fixture::block_on;
use crate::guests::{GuestCluster, IMAGE, QEMU};
use crate::harness::{Budget, Figure, Options, time_us};
use crate::voters_fixture::VoterCluster;

const N_GUESTS: usize = 20;

/// Running guests on the first member, which has two others to send them to.
struct Fixture {
    cluster: GuestCluster,
    names: Vec<String>,
}

impl Fixture {
    fn start(cluster: VoterCluster, n_guests: usize) -> anyhow::Result<Self> {
        let cluster = GuestCluster(cluster);
        cluster.run("cluster modify --ipolicy-vcpu-ratio 100")?;
        let names: Vec<_> = (0..n_guests).map(|number| format!("web{number}.bench")).collect();
        for name in &names {
            let disk = cluster.add_instance(name, "-t sharedfile -s 1")?.context("no disk")?;
            std::fs::File::options().write(true).open(disk)?.write_all_at(IMAGE, 0)?;
            cluster.run(&format!("instance startup {name}"))?;
        }
        Ok(Self { cluster, names })
    }

    /// Empties the first member, and returns the seconds that took and those of all cores' work.
    fn evacuate(&self) -> anyhow::Result<[f64; 2]> {
        let node = self.cluster.0.name(0);
        let before_us = busy_cpu_us()?;
        let (wall_us, result) = time_us(|| self.cluster.run(&format!("node evacuate -f {node}")));
        let cpu_us = busy_cpu_us()? - before_us;
        result?;
        let nodes = self.cluster.run("instance list --no-headers -o pnode")?;
        ensure!(!nodes.contains(node), "a guest has stayed");
        Ok([wall_us / 1e6, cpu_us / 1e6])
    }

    /// Migrates one guest after the other back to the first member, and returns the seconds.
    fn migrate_back(&self) -> anyhow::Result<f64> {
        let migrate = |name| {
            let line = format!("instance migrate -f -n {} {name}", self.cluster.0.name(0));
            self.cluster.run(&line).map(drop)
        };
        let (wall_us, result) = time_us(|| self.names.iter().try_for_each(migrate));
        result.map(|()| wall_us / 1e6)
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !Path::new(QEMU).exists() {
        return Ok(vec![Figure::skipped("the package qemu-system-x86 is missing")]);
    }
    block_on(async {
        let n_guests = options.repeats(N_GUESTS);
        let fixture = Fixture::start(VoterCluster::start(3).await?, n_guests)?;
        let n_cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let mut ours = Vec::new();
        let mut serial = Vec::new();
        let mut bounds = Vec::new();
        for _ in 0..options.passes(5) {
            let [wall_s, cpu_s] = fixture.evacuate()?;
            ours.push(wall_s);
            bounds.push(cpu_s / n_cores as f64);
            serial.push(fixture.migrate_back()?);
        }
        let peer = ("one after the other", &serial[..]);
        let label = format!("emptying a node of {n_guests} guests");
        Ok(vec![
            Figure::from_passes(label, "s", &ours, peer).with_budget(Budget::RatioMax(0.4)),
            Figure::from_passes(
                "lower bound: its CPU time, spread over all cores",
                "s",
                &bounds,
                peer,
            ),
        ])
    })
}
