//! Checks that the clock is synchronised and close to the master's.

use std::time::Duration;

use futures_util::future::join_all;
use gantry_client::Client;
use gantry_framework::machine::Finding;
use gantry_host::Command;
use gantry_model::ids::NodeUuid;
use gantry_wire::ErrorChain;
use tokio::time::Instant;

use super::{Subject, failed, ok, warning};
use crate::doctor::programs::ANSWER_TIME_MAX;

/// Clock skew above which the check fails, as in Ganeti's `gnt-cluster verify`. With more skew, the
/// logs of two nodes cannot be ordered, and join tokens and new certificates are rejected. A lower
/// limit would fail nodes that work.
const SKEW_MAX: Duration = Duration::from_secs(150);

/// Clock skew above which the check warns. A synchronised clock is off by milliseconds. A lower
/// limit would mistake a busy master's slow reply for skew; a higher one would hide for days that
/// no time service is running.
const SKEW_SEEN: Duration = Duration::from_secs(2);

/// Timeout for reading another node's clock. The measurement error is half the round trip, so a
/// slower reply would be useless; a shorter timeout would fail on slow links.
const MASTER_TIME_MAX: Duration = Duration::from_secs(3);

/// Checks that a time service synchronises the clock.
pub(super) async fn kept(host: &Subject) -> Finding {
    const CHECK: &str = "clock";
    let install = "install chrony or systemd-timesyncd: times of jobs and the validity of \
                   certificates are compared between machines";
    let command = Command::new("/usr/bin/timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .timeout(ANSWER_TIME_MAX);
    match host.runner.run(command).await {
        Ok(output) if output.text().trim() == "yes" => ok(CHECK, "synchronised by a time service"),
        Ok(_) => warning(CHECK, "not synchronised by a time service", install),
        // Without systemd, there is no way to tell whether another service does.
        Err(_) => warning(CHECK, "cannot tell whether it is synchronised", install),
    }
}

const CHECK: &str = "clock of master";

/// Compares the clock with the master's or, on the master, with those of all other nodes.
pub(super) async fn of_master(
    host: &Subject,
    daemon: Option<&Client>,
    nodes: &[(String, NodeUuid)],
) -> Finding {
    let Some(client) = daemon else {
        return match &host.node {
            None => ok(CHECK, "skipped: this machine is not a node yet"),
            Some(_) => warning(CHECK, "skipped: no daemon answers here", "start the daemon"),
        };
    };
    let answer = tokio::time::timeout(MASTER_TIME_MAX, ask(host, client)).await;
    match answer {
        Ok(Ok(Reading { master, .. })) if host.is_node(&master) => {
            let others = nodes.iter().filter(|(name, _)| *name != master);
            let readings = others.map(|(name, node)| {
                tokio::time::timeout(MASTER_TIME_MAX, read(host, client, name, *node))
            });
            let readings = join_all(readings).await.into_iter().flatten().flatten();
            let wrong =
                readings.map(|reading| judge(&reading)).find(|finding| finding.advice.is_some());
            wrong.unwrap_or_else(|| ok(CHECK, "this node is the master"))
        }
        Ok(Ok(reading)) => judge(&reading),
        Ok(Err(error)) => {
            let advice = "see `gnt-cluster info`, and the log of the daemon";
            warning(CHECK, format!("no answer: {}", ErrorChain(&error)), advice)
        }
        Err(_) => {
            let text = format!("no answer within {} s", MASTER_TIME_MAX.as_secs());
            warning(CHECK, text, "check the network connection to the master")
        }
    }
}

/// One reading of another node's clock.
struct Reading {
    master: String,
    /// The other node's time, since the Unix epoch.
    there: Duration,
    /// The local time when the reply arrived.
    here: Duration,
    /// Time from sending the request to receiving the reply.
    took: Duration,
}

async fn ask(host: &Subject, client: &Client) -> Result<Reading, gantry_client::ClientError> {
    let master = client.cluster().await?.master;
    read(host, client, master.name.as_str(), master.uuid).await
}

async fn read(
    host: &Subject,
    client: &Client,
    name: &str,
    node: NodeUuid,
) -> Result<Reading, gantry_client::ClientError> {
    let sent_at = Instant::now();
    let reply = client.links(node).await?;
    let took = sent_at.elapsed();
    let here = (host.clock)();
    let there = Duration::from_micros(reply.now.0);
    Ok(Reading { master: name.to_owned(), there, here, took })
}

fn judge(reading: &Reading) -> Finding {
    let Reading { master, there, here, took } = reading;
    // Assume that the reply took half of the round trip.
    let there = *there + *took / 2;
    let (skew, direction) = match there.checked_sub(*here) {
        Some(skew) => (skew, "behind"),
        None => (here.saturating_sub(there), "ahead of"),
    };
    let text = if skew.saturating_sub(*took / 2).is_zero() {
        format!("no measurable difference from {master}")
    } else {
        format!("{:.3} s {direction} {master}", skew.as_secs_f64())
    };
    let advice = "correct the wrong clock, and synchronise both with chrony or systemd-timesyncd";
    match skew.saturating_sub(*took / 2) {
        skew if skew > SKEW_MAX => {
            let limit = SKEW_MAX.as_secs();
            failed(CHECK, format!("{text}, more than the {limit} s that are tolerated"), advice)
        }
        skew if skew > SKEW_SEEN => warning(CHECK, text, advice),
        _ => ok(CHECK, text),
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    fn evaluate_ms(local_ms: u64, remote_ms: u64, round_trip_ms: u64) -> (Verdict, String) {
        let reading = Reading {
            master: "node1.example".to_owned(),
            there: Duration::from_millis(remote_ms),
            here: Duration::from_millis(local_ms),
            took: Duration::from_millis(round_trip_ms),
        };
        let finding = judge(&reading);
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
