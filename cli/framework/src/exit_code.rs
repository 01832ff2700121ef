//! Process exit codes. No other module chooses them.

use crate::error::CommandErrorKind;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitCode(pub u8);

impl ExitCode {
    pub const SUCCESS: Self = Self(0);
    /// The command failed or was not confirmed.
    pub const FAILURE: Self = Self(1);
    /// The command line is invalid, or the configuration is corrupt.
    pub const USAGE: Self = Self(2);
    /// `gantry apply --check` has found differences.
    pub const DRIFT: Self = Self(3);
    /// This host is not part of a cluster.
    pub const NOT_A_CLUSTER: Self = Self(5);
    /// The operation needs the master, and none is available.
    pub const NOT_MASTER: Self = Self(11);
    /// A node could not be set up.
    pub const NODE_SETUP: Self = Self(12);
    /// An option that confirms the operation is missing.
    pub const CONFIRMATION: Self = Self(13);
    /// A query named a field that does not exist.
    pub const UNKNOWN_FIELD: Self = Self(14);
    /// A bug in this program (`EX_SOFTWARE` of sysexits).
    pub const INTERNAL: Self = Self(70);
}

impl From<CommandErrorKind> for ExitCode {
    fn from(kind: CommandErrorKind) -> Self {
        match kind {
            CommandErrorKind::Failed
            | CommandErrorKind::NoSubcommand
            | CommandErrorKind::Declined
            | CommandErrorKind::Interrupted
            | CommandErrorKind::BrokenPipe => Self::FAILURE,
            CommandErrorKind::Usage | CommandErrorKind::CorruptConfiguration => Self::USAGE,
            CommandErrorKind::Drift => Self::DRIFT,
            CommandErrorKind::NotACluster => Self::NOT_A_CLUSTER,
            CommandErrorKind::NotMaster => Self::NOT_MASTER,
            CommandErrorKind::NodeSetup => Self::NODE_SETUP,
            CommandErrorKind::ConfirmationNeeded => Self::CONFIRMATION,
            CommandErrorKind::UnknownField => Self::UNKNOWN_FIELD,
            CommandErrorKind::Internal => Self::INTERNAL,
        }
    }
}

impl From<ExitCode> for std::process::ExitCode {
    fn from(code: ExitCode) -> Self {
        Self::from(code.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C200 C224
    #[test]
    fn exit_codes_match_ganeti() {
        for (kind, number) in [
            (CommandErrorKind::Failed, 1),
            (CommandErrorKind::NoSubcommand, 1),
            (CommandErrorKind::Declined, 1),
            (CommandErrorKind::Interrupted, 1),
            (CommandErrorKind::BrokenPipe, 1),
            (CommandErrorKind::Usage, 2),
            (CommandErrorKind::CorruptConfiguration, 2),
            (CommandErrorKind::NotACluster, 5),
            (CommandErrorKind::NotMaster, 11),
            (CommandErrorKind::NodeSetup, 12),
            (CommandErrorKind::ConfirmationNeeded, 13),
            (CommandErrorKind::UnknownField, 14),
            (CommandErrorKind::Internal, 70),
        ] {
            assert_eq!(ExitCode::from(kind), ExitCode(number), "{kind:?}");
        }
    }
}
