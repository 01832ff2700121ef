//! The checks of `verify` for a Gluster volume: its bricks, its quorum and its healing.
//!
//! A mount describes its connections below `.meta`, so a node needs no access to the servers'
//! management. Only a server can list the files that wait for healing.

use std::io;
use std::path::Path;
use std::time::Duration;

use gantry_host::{Command, CommandRunner};
use gantry_model::verify::{Code, Problem};
use gantry_wire::ErrorChain;

const GLUSTER: &str = "/usr/sbin/gluster";

/// How long listing the files that wait for healing may take. It must end well before the node's
/// health check does.
const HEAL_INFO_TIMEOUT: Duration = Duration::from_secs(20);

/// What a mount knows about the structure of its volume.
#[derive(Debug, Default)]
pub(super) struct ClientGraph {
    bricks: Vec<Brick>,
    replica_sets: Vec<ReplicaSet>,
}

#[derive(Debug)]
struct Brick {
    /// `host:/path`
    name: String,
    is_connected: bool,
}

#[derive(Debug)]
struct ReplicaSet {
    /// An arbiter counts as one.
    n_bricks: usize,
    n_connected: usize,
}

impl ClientGraph {
    pub(super) fn read(mount_point: &Path) -> io::Result<Self> {
        let mut graph = Self::default();
        for entry in std::fs::read_dir(mount_point.join(".meta/graphs/active"))? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                continue;
            }
            let read = |file: &str| std::fs::read_to_string(entry.path().join(file));
            match read("type")?.trim() {
                "protocol/client" => {
                    let host = read("options/remote-host")?;
                    let path = read("options/remote-subvolume")?;
                    let name = format!("{}:{}", host.trim(), path.trim());
                    let is_connected = read("private")?.lines().any(|line| line == "connected = 1");
                    graph.bricks.push(Brick { name, is_connected });
                }
                "cluster/replicate" => {
                    graph.replica_sets.push(ReplicaSet::parse(&read("private")?));
                }
                _ => {}
            }
        }
        graph.bricks.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(graph)
    }

    pub(super) fn find_problems(&self, volume: &str) -> Vec<Problem> {
        let status_fix = || {
            format!(
                "see `gluster volume status {volume}`; `gluster volume start {volume} force` \
                 restarts a dead brick"
            )
        };
        let mut problems = Vec::new();
        for Brick { name, .. } in self.bricks.iter().filter(|brick| !brick.is_connected) {
            let text = format!("brick {name} of Gluster volume {volume} is down or unreachable");
            let is_only_copy = self.replica_sets.is_empty() && self.bricks.len() == 1;
            problems
                .push(Problem::new(Code::GroupStorage, text, status_fix()).error_if(is_only_copy));
        }
        if self.replica_sets.iter().any(|set| set.n_connected * 2 < set.n_bricks) {
            let text =
                format!("Gluster volume {volume} has lost its quorum, so guests cannot write");
            problems.push(Problem::new(Code::GroupStorage, text, status_fix()));
        }
        if self.replica_sets.iter().any(|set| set.n_bricks == 2) {
            let text =
                format!("Gluster volume {volume} has two replicas, which can end in a split brain");
            let fix =
                "add a third replica or an arbiter with `gluster volume add-brick`".to_owned();
            problems.push(Problem::new(Code::GroupStorage, text, fix).error_if(false));
        }
        problems
    }
}

impl ReplicaSet {
    /// Reads the state dump of the translator, which has a line `child_up[N] = 1` for each brick.
    fn parse(dump: &str) -> Self {
        let states = || dump.lines().filter(|line| line.starts_with("child_up["));
        let n_connected = states().filter(|line| line.ends_with("= 1")).count();
        Self { n_bricks: states().count(), n_connected }
    }
}

/// Reports files that differ between the replicas, if this node is a server of the volume.
pub(super) async fn check_healing(
    runner: &dyn CommandRunner,
    volume: &str,
    graph: &ClientGraph,
) -> Option<Problem> {
    if graph.replica_sets.is_empty() || !runner.has_program(Path::new(GLUSTER)) {
        return None;
    }
    let arguments = ["--mode=script", "volume", "heal", volume, "info", "summary"];
    match runner.run(Command::new(GLUSTER).args(arguments).timeout(HEAL_INFO_TIMEOUT)).await {
        Ok(output) => describe_healing(volume, graph, &output.text()),
        Err(error) => {
            // This is the usual case on a node that has the program, but is not a server.
            tracing::debug!(volume, error = %ErrorChain(&error), "no information on healing");
            None
        }
    }
}

fn describe_healing(volume: &str, graph: &ClientGraph, summary: &str) -> Option<Problem> {
    // The local server may have another volume with the same name.
    let is_listed = |brick: &Brick| summary.contains(&format!("Brick {}", brick.name));
    if !graph.bricks.iter().all(is_listed) {
        return None;
    }
    let has_entries = |label: &str| {
        let mut counts = summary.lines().filter_map(|line| line.strip_prefix(label));
        counts.any(|count| count.trim().parse::<u64>().is_ok_and(|count| count > 0))
    };
    if has_entries("Number of entries in split-brain:") {
        let text = format!("files of Gluster volume {volume} are in a split brain");
        let fix = format!("`gluster volume heal {volume} info split-brain` lists them");
        return Some(Problem::new(Code::GroupStorage, text, fix));
    }
    let text = format!("the replicas of Gluster volume {volume} are not healed yet");
    let fix = format!("stop no other brick until `gluster volume heal {volume} info` is empty");
    let problem = Problem::new(Code::GroupStorage, text, fix).error_if(false);
    has_entries("Number of entries in heal pending:").then_some(problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A volume with one set of replicas, whose bricks are up or down.
    fn replicated(states: &[bool]) -> ClientGraph {
        let brick = |(n, is_connected): (usize, &bool)| Brick {
            name: format!("s{n}:/b"),
            is_connected: *is_connected,
        };
        let n_connected = states.iter().filter(|is_up| **is_up).count();
        ClientGraph {
            bricks: states.iter().enumerate().map(brick).collect(),
            replica_sets: vec![ReplicaSet { n_bricks: states.len(), n_connected }],
        }
    }

    fn severities(states: &[bool]) -> Vec<bool> {
        replicated(states).find_problems("gv0").iter().map(|problem| problem.is_error).collect()
    }

    #[test]
    fn a_dead_brick_is_a_warning_until_the_quorum_is_lost() {
        assert!(severities(&[true, true, true]).is_empty());
        assert_eq!(severities(&[true, false, true]), [false]);
        assert_eq!(severities(&[false, false, true]), [false, false, true]);
    }

    #[test]
    fn two_replicas_are_a_warning() {
        assert_eq!(severities(&[true, true]), [false]);
    }

    #[test]
    fn healing_is_reported_only_for_the_mounted_volume() {
        let summary = |second: &str| {
            format!(
                "Brick s0:/b\nNumber of entries in heal pending: 4\nNumber of entries in \
                 split-brain: 0\n\nBrick {second}\nNumber of entries in heal pending: -\n"
            )
        };
        let graph = replicated(&[true, false]);
        let pending = describe_healing("gv0", &graph, &summary("s1:/b")).expect("is reported");
        assert!(pending.text.contains("not healed") && !pending.is_error);
        assert_eq!(describe_healing("gv0", &graph, &summary("other:/b")), None);
    }
}
