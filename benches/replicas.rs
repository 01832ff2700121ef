//! Benchmarks a round of an asynchronous replica, and a migration to it against a live move that
//! copies the whole disk.

use anyhow::{Context as _, ensure};

use crate::changing_guest::ChangingGuest;
use crate::daemon_fixture::block_on;
use crate::guests::GuestCluster;
use crate::harness::{Budget, Figure, Options, time_us};
use crate::voters_fixture::VoterCluster;

fn replicate_to(fixture: &GuestCluster, node: usize) -> anyhow::Result<()> {
    let node = fixture.0.name(node);
    fixture.run(&format!("instance modify --replicate-to {node} --every 1d web"))?;
    // The scheduled first round may run before or after the first of these.
    fixture.run("instance replicate web")?;
    fixture.run("instance replicate web").map(drop)
}

/// The amount counts both directions of the stream, including the hashes.
async fn measure_round(
    fixture: &GuestCluster,
    guest: &mut ChangingGuest,
) -> anyhow::Result<Figure> {
    replicate_to(fixture, 1)?;
    guest.change().await?;
    let log = fixture.run("instance replicate web")?;
    let amount = log.split("sent ").nth(1).and_then(|rest| rest.split(' ').next());
    let percent = amount.context("no amount")?.parse::<f64>()? * 100.0 / guest.mib as f64;
    ensure!(percent > 0.9, "the changes are missing");
    let label = format!("sent after 1 % of {} MiB has changed", guest.mib);
    Ok(Figure::without_peer(label, "%", percent).with_budget(Budget::Max(1.5)))
}

async fn time_move(
    fixture: &GuestCluster,
    guest: &mut ChangingGuest,
    command: &str,
) -> anyhow::Result<f64> {
    guest.change().await?;
    nix::unistd::sync();
    let (us, result) = time_us(|| fixture.run(&format!("instance {command} web")));
    result.map(|_| us / 1e6)
}

/// Needs 9 GiB of free space, or 2 GiB with `--quick`.
pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let mut fixture = GuestCluster(VoterCluster::start(1).await?);
        fixture.0.add_member().await?;
        let mib = if options.quick { 512 } else { 4096 };
        let mut guest = ChangingGuest::start(&fixture, "file", mib)?;
        let round = measure_round(&fixture, &mut guest).await?;
        fixture.run("instance migrate -f web")?;
        let (mut to_replica, mut full) = (Vec::new(), Vec::new());
        for _ in 0..options.passes(3) {
            to_replica.push(time_move(&fixture, &mut guest, "migrate -f").await?);
            fixture.run("instance modify -f --replicate-to none web")?;
            let full_move = format!("move -f --live -n {}", fixture.0.name(1));
            full.push(time_move(&fixture, &mut guest, &full_move).await?);
            replicate_to(&fixture, 0)?;
        }
        let label = format!("migration to the replica after 1 % of {mib} MiB has changed");
        let moves = Figure::from_passes(label, "s", &to_replica, ("full move", &full));
        Ok(vec![round, moves.with_budget(Budget::RatioMax(0.1))])
    })
}
