//! The workflow of `maintain` and `upgrade`, which runs commands on a few nodes at a time.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{DepartureRules, DisplacedGuest, PlannedDeparture};
use crate::names::NodeName;
use crate::units::{Millis, Timestamp};
use crate::verify::Code;

/// What to do on which nodes. The command lines are not part of it, because they are sealed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollingSpec {
    pub nodes: Vec<NodeName>,
    /// A node that goes after all others, usually the one from which the user is watching.
    pub last_node: Option<NodeName>,
    /// The steps on each node, in order. There is one command line for each.
    pub steps: Vec<RollingStep>,
    /// How guests leave a node while it is being worked on; `None` if they stay.
    pub guests: Option<DepartureRules>,
    /// The maximum number of nodes per round; at least 1.
    pub n_parallel: usize,
    /// The timeout of each step.
    pub timeout: Millis,
    /// The errors of `gnt-cluster verify` that do not stop the workflow.
    pub ignored_errors: Vec<Code>,
}

/// What the command line of a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RollingStep {
    Command,
    /// A command line that ends with a reboot.
    CommandAndReboot,
    Reboot,
    /// Restarts the daemon with a new program. This makes the workflow an upgrade.
    RestartDaemon,
}

impl RollingStep {
    /// Detects a command line that ends with a reboot. The node keeps answering for a few seconds
    /// after such a command, and must not get its guests back during that time.
    #[must_use]
    pub fn for_command(command: &str) -> Self {
        let last = command.trim_end_matches([' ', ';', '&', '\n']).rsplit([';', '&', '|', '\n']);
        let words = last.take(1).flat_map(str::split_whitespace);
        let words: Vec<&str> = words.filter_map(|word| word.rsplit('/').next()).collect();
        let reboots = matches!(
            words.strip_prefix(&["sudo"]).unwrap_or(&words),
            ["reboot" | "shutdown", ..] | ["systemctl", "reboot" | "kexec", ..] | ["init", "6"]
        );
        if command == "reboot" {
            Self::Reboot
        } else if reboots {
            Self::CommandAndReboot
        } else {
            Self::Command
        }
    }

    /// Whether the step is complete only after the machine has rebooted.
    #[must_use]
    pub fn reboots(self) -> bool {
        matches!(self, Self::CommandAndReboot | Self::Reboot)
    }

    /// The message that is logged when the step begins.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::Command | Self::CommandAndReboot => "Running the command",
            Self::Reboot => "Rebooting",
            Self::RestartDaemon => "Restarting the daemon",
        }
    }
}

/// How far a rolling workflow has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollingProgress {
    pub phase: RollingPhase,
    /// When the phase began.
    pub since: Timestamp,
    /// The nodes that are not done, including those of the current round.
    pub pending: Vec<NodeName>,
    pub done: Vec<NodeName>,
    /// The nodes that are out of service.
    pub round: Vec<RoundNode>,
    /// The guests that have to be brought back at the end of the round.
    pub displaced: Vec<DisplacedGuest>,
}

/// The phases of a round, in order. Those from `Prepare` to `Run` repeat for each step. In a phase
/// that ends in "ing", the jobs of the phase before it have been submitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RollingPhase {
    /// Chooses the nodes of the next round.
    #[default]
    Select,
    /// Moves guests and the master role away, and waits until the other voters are a majority.
    Prepare,
    Evacuating,
    /// Waits for the command of the step.
    Run,
    /// Lets the replicas on the nodes catch up.
    Sync,
    Syncing,
    Verify,
    Verifying,
    /// Brings the guests back.
    Return,
    Returning,
}

/// A node of the current round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RoundNode {
    pub name: NodeName,
    /// The number of steps that have succeeded on it.
    pub n_steps_done: usize,
    /// The id under which the node may have started its current step. A node starts each id at
    /// most once, and the id only changes after the command is known to have ended.
    pub run: Option<Uuid>,
}

/// What a rolling workflow would do if nothing changed in the meantime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RollingPreview {
    /// The names of the nodes of each round.
    pub rounds: Vec<Vec<String>>,
    /// How each running guest would leave its node.
    pub departures: Vec<PlannedDeparture>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reboot_at_the_end_of_a_command_line_is_recognised() {
        let reboots = |line: &str| RollingStep::for_command(line).reboots();
        for line in ["reboot", "apt -y upgrade && /sbin/reboot", "a; systemctl reboot;", "reboot &"]
        {
            assert!(reboots(line), "{line}");
        }
        for line in ["", "cat /run/reboot-required", "echo reboot", "systemctl restart gantry"] {
            assert!(!reboots(line), "{line}");
        }
    }
}
