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
pub(super) async fn kept(subject: &Subject) -> Finding {
    const CHECK: &str = "clock";
    let install = "install chrony or systemd-timesyncd: times of jobs and the validity of \
                   certificates are compared between machines";
    let command = Command::new("/usr/bin/timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .timeout(ANSWER_TIME_MAX);
    match subject.runner.run(command).await {
        Ok(output) if output.text().trim() == "yes" => ok(CHECK, "synchronised by a time service"),
        Ok(_) => warning(CHECK, "not synchronised by a time service", install),
        // Without systemd, there is no way to tell whether another service does.
        Err(_) => warning(CHECK, "cannot tell whether it is synchronised", install),
    }
}

const CHECK: &str = "clock of master";

/// Compares the clock with the master's or, on the master, with those of all other nodes.
pub(super) async fn of_master(
    subject: &Subject,
    daemon: Option<&Client>,
    nodes: &[(String, NodeUuid)],
) -> Finding {
    let Some(client) = daemon else {
        return match &subject.node {
            None => ok(CHECK, "skipped: this machine is not a node yet"),
            Some(_) => warning(CHECK, "skipped: no daemon answers here", "start the daemon"),
        };
    };
    let answer = tokio::time::timeout(MASTER_TIME_MAX, ask(subject, client)).await;
    match answer {
        Ok(Ok(Reading { master, .. })) if subject.is_node(&master) => {
            let others = nodes.iter().filter(|(name, _)| *name != master);
            let readings = others.map(|(name, node)| {
                tokio::time::timeout(MASTER_TIME_MAX, read(subject, client, name, *node))
            });
            let readings = join_all(readings).await.into_iter().flatten().flatten();
            let wrong = readings.map(|it| judge(&it)).find(|it| it.advice.is_some());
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

async fn ask(subject: &Subject, client: &Client) -> Result<Reading, gantry_client::ClientError> {
    let master = client.cluster().await?.master;
    read(subject, client, master.name.as_str(), master.uuid).await
}

async fn read(
    subject: &Subject,
    client: &Client,
    name: &str,
    node: NodeUuid,
) -> Result<Reading, gantry_client::ClientError> {
    let asked = Instant::now();
    let said = client.links(node).await?;
    let took = asked.elapsed();
    let here = (subject.clock)();
    let there = Duration::from_micros(said.now.0);
    Ok(Reading { master: name.to_owned(), there, here, took })
}

fn judge(reading: &Reading) -> Finding {
    let Reading { master, there, here, took } = reading;
    // Assume that the reply took half of the round trip.
    let there = *there + *took / 2;
    let (apart, word) = match there.checked_sub(*here) {
        Some(apart) => (apart, "behind"),
        None => (here.saturating_sub(there), "ahead of"),
    };
    let text = if apart.saturating_sub(*took / 2).is_zero() {
        format!("no measurable difference from {master}")
    } else {
        format!("{:.3} s {word} {master}", apart.as_secs_f64())
    };
    let advice = "correct the wrong clock, and synchronise both with chrony or systemd-timesyncd";
    match apart.saturating_sub(*took / 2) {
        apart if apart > SKEW_MAX => {
            let limit = SKEW_MAX.as_secs();
            failed(CHECK, format!("{text}, more than the {limit} s that are tolerated"), advice)
        }
        apart if apart > SKEW_SEEN => warning(CHECK, text, advice),
        _ => ok(CHECK, text),
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    fn judged(here_ms: u64, there_ms: u64, took_ms: u64) -> (Verdict, String) {
        let ms = Duration::from_millis;
        let master = "node1.example".to_owned();
        let reading = Reading { master, there: ms(there_ms), here: ms(here_ms), took: ms(took_ms) };
        let finding = judge(&reading);
        assert_eq!(finding.advice.is_none(), finding.verdict == Verdict::Ok, "{finding:?}");
        (finding.verdict, finding.found)
    }

    // covers: V33
    #[test]
    fn a_clock_far_from_the_masters_fails_and_a_near_one_does_not() {
        let (verdict, text) = judged(1_000_000, 1_000_050, 10);
        assert_eq!((verdict, text.as_str()), (Verdict::Ok, "0.055 s behind node1.example"));
        assert_eq!(judged(1_003_000, 1_000_000, 10).0, Verdict::Warning);
        assert_eq!(judged(1_000_000, 1_149_000, 10).0, Verdict::Warning);
        let (verdict, text) = judged(1_160_000, 1_000_000, 10);
        assert_eq!(verdict, Verdict::Failed);
        assert!(
            text.starts_with("159.995 s ahead of node1.example, more than the 150 s"),
            "{text}"
        );
        assert_eq!(judged(1_000_000, 1_160_000, 10).0, Verdict::Failed);
    }

    #[test]
    fn a_slow_answer_is_not_taken_for_a_wrong_clock() {
        let (verdict, text) = judged(1_003_000, 1_000_500, 5_000);
        assert_eq!(verdict, Verdict::Ok, "{text}");
        assert!(text.starts_with("no measurable difference"), "{text}");
    }
}
