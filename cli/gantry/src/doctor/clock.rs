//! Checks that the clock is synchronised and close to the master's.

use std::time::Duration;

use futures_util::future::join_all;
use gantry_client::Client;
use gantry_framework::machine::Finding;
use gantry_host::Command;
use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use super::{Host, failed, ok, warning};
use crate::doctor::programs::COMMAND_TIMEOUT;

/// Clock skew above which the check fails, as in Ganeti's `gnt-cluster verify`. With more skew, the
/// logs of two nodes cannot be ordered, and join tokens and new certificates are rejected. A lower
/// limit would fail nodes that work.
const SKEW_MAX: Duration = Duration::from_secs(150);

/// Clock skew above which the check warns. A synchronised clock is off by milliseconds. A lower
/// limit would mistake a busy master's slow reply for skew; a higher one would hide for days that
/// no time service is running.
const SKEW_WARNING: Duration = Duration::from_secs(2);

/// Timeout for reading another node's clock. The measurement error is half the round trip, so a
/// slower reply would be useless; a shorter timeout would fail on slow links.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that a time service synchronises the clock.
pub(super) async fn check_synchronisation(host: &Host) -> Finding {
    const CHECK: &str = "clock";
    let install = "install chrony or systemd-timesyncd: times of jobs and the validity of \
                   certificates are compared between machines";
    let command = Command::new("/usr/bin/timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .timeout(COMMAND_TIMEOUT);
    match host.runner.run(command).await {
        Ok(output) if output.text().trim() == "yes" => ok(CHECK, "synchronised by a time service"),
        Ok(_) => warning(CHECK, "not synchronised by a time service", install),
        // Without systemd, there is no way to tell whether another service synchronises the clock.
        Err(_) => warning(CHECK, "cannot tell whether it is synchronised", install),
    }
}

const CHECK: &str = "clock of master";

/// Compares the clock with the master's or, on the master, with those of all other nodes.
pub(super) async fn check_skew_to_master(
    host: &Host,
    daemon: Option<&Client>,
    nodes: &[(String, NodeUuid)],
) -> Finding {
    let Some(client) = daemon else {
        return match &host.node {
            None => ok(CHECK, "skipped: this machine is not a node yet"),
            Some(_) => warning(CHECK, "skipped: no daemon answers here", "start the daemon"),
        };
    };
    let answer = tokio::time::timeout(READ_TIMEOUT, read_master_clock(host, client)).await;
    match answer {
        Ok(Ok(ClockReading { node_name, .. })) if host.is_node(&node_name) => {
            let others = nodes.iter().filter(|(name, _)| *name != node_name);
            let readings = others.map(|(name, node)| {
                tokio::time::timeout(READ_TIMEOUT, read_clock(host, client, name, *node))
            });
            let readings = join_all(readings).await.into_iter().flatten().flatten();
            let wrong =
                readings.map(|reading| evaluate(&reading)).find(|finding| finding.advice.is_some());
            wrong.unwrap_or_else(|| ok(CHECK, "this node is the master"))
        }
        Ok(Ok(reading)) => evaluate(&reading),
        Ok(Err(error)) => {
            let advice = "see `gnt-cluster info`, and the log of the daemon";
            warning(CHECK, format!("no answer: {}", ErrorChain(&error)), advice)
        }
        Err(_) => {
            let text = format!("no answer within {} s", READ_TIMEOUT.as_secs());
            warning(CHECK, text, "check the network connection to the master")
        }
    }
}

/// One reading of another node's clock.
struct ClockReading {
    node_name: String,
    /// The other node's time, since the Unix epoch.
    remote: Duration,
    /// The local time when the reply arrived.
    local: Duration,
    /// Time from sending the request to receiving the reply.
    round_trip: Duration,
}

async fn read_master_clock(
    host: &Host,
    client: &Client,
) -> Result<ClockReading, gantry_client::ClientError> {
    let master = client.query_cluster().await?.master;
    read_clock(host, client, master.name.as_str(), master.uuid).await
}

async fn read_clock(
    host: &Host,
    client: &Client,
    name: &str,
    node: NodeUuid,
) -> Result<ClockReading, gantry_client::ClientError> {
    let sent_at = Instant::now();
    let reply = client.list_links(node).await?;
    let round_trip = sent_at.elapsed();
    let local = (host.clock)();
    let remote = Duration::from_micros(reply.now.0);
    Ok(ClockReading { node_name: name.to_owned(), remote, local, round_trip })
}

fn evaluate(reading: &ClockReading) -> Finding {
    let ClockReading { node_name: master, remote, local, round_trip } = reading;
    // Assume that the reply took half of the round trip.
    let there = *remote + *round_trip / 2;
    let (skew, direction) = match there.checked_sub(*local) {
        Some(skew) => (skew, "behind"),
        None => (local.saturating_sub(there), "ahead of"),
    };
    let text = if skew.saturating_sub(*round_trip / 2).is_zero() {
        format!("no measurable difference from {master}")
    } else {
        format!("{:.3} s {direction} {master}", skew.as_secs_f64())
    };
    let advice = "correct the wrong clock, and synchronise both with chrony or systemd-timesyncd";
    match skew.saturating_sub(*round_trip / 2) {
        skew if skew > SKEW_MAX => {
            let limit = SKEW_MAX.as_secs();
            failed(CHECK, format!("{text}, more than the {limit} s that are tolerated"), advice)
        }
        skew if skew > SKEW_WARNING => warning(CHECK, text, advice),
        _ => ok(CHECK, text),
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    fn evaluate_ms(local_ms: u64, remote_ms: u64, round_trip_ms: u64) -> (Verdict, String) {
        let reading = ClockReading {
            node_name: "node1.example".to_owned(),
            remote: Duration::from_millis(remote_ms),
            local: Duration::from_millis(local_ms),
            round_trip: Duration::from_millis(round_trip_ms),
        };
        let finding = evaluate(&reading);
        assert_eq!(finding.advice.is_none(), finding.verdict == Verdict::Ok, "{finding:?}");
        (finding.verdict, finding.detail)
    }

    // covers: V33
    #[test]
    fn the_verdict_depends_on_the_size_of_the_skew() {
        let (verdict, text) = evaluate_ms(1_000_000, 1_000_050, 10);
        assert_eq!((verdict, text.as_str()), (Verdict::Ok, "0.055 s behind node1.example"));
        assert_eq!(evaluate_ms(1_003_000, 1_000_000, 10).0, Verdict::Warning);
        assert_eq!(evaluate_ms(1_000_000, 1_149_000, 10).0, Verdict::Warning);
        let (verdict, text) = evaluate_ms(1_160_000, 1_000_000, 10);
        assert_eq!(verdict, Verdict::Failed);
        assert!(
            text.starts_with("159.995 s ahead of node1.example, more than the 150 s"),
            "{text}"
        );
        assert_eq!(evaluate_ms(1_000_000, 1_160_000, 10).0, Verdict::Failed);
    }

    #[test]
    fn a_slow_reply_is_not_mistaken_for_skew() {
        let (verdict, text) = evaluate_ms(1_003_000, 1_000_500, 5_000);
        assert_eq!(verdict, Verdict::Ok, "{text}");
        assert!(text.starts_with("no measurable difference"), "{text}");
    }
}
