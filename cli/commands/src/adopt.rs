//! The `gantry adopt` commands. The crate `gantry-adopt` does their work.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::AdoptAction;
use gantry_model::names::NodeName;

/// Commands that take over a Ganeti cluster.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum AdoptCommand {
    /// List what prevents an adoption, and what it would change
    ///
    /// Run it as root on the master of Ganeti 3.0 or 3.1, with Gantry installed on all nodes. It
    /// changes nothing, and fails if it finds an obstacle.
    ///
    /// Example: gantry adopt check
    Check,
    /// Take over the Ganeti cluster without stopping its guests
    ///
    /// Run it as root on Ganeti's master. It checks the cluster, stops Ganeti on all nodes, starts
    /// Gantry with the same objects, and migrates each KVM guest into a QEMU of Gantry on its node.
    /// No disk is copied. Guests that cannot move keep running until you restart them.
    ///
    /// After an interruption, run it again. Until you commit, the cluster can be handed back.
    ///
    /// Example: gantry adopt start --force
    Start {
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
    },
    /// Show how far the adoption is, and which instances are still with Ganeti
    ///
    /// Example: gantry adopt status
    Status,
    /// Return the cluster to Ganeti, with all changes since the adoption
    ///
    /// Run it as root on one of Ganeti's master candidates, which becomes its master. KVM guests
    /// migrate into QEMUs of Ganeti. After an interruption, run it again on the same node.
    ///
    /// Example: gantry adopt hand-back --force
    HandBack {
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
        /// Shut down the guests that cannot move live, and let Ganeti start them
        #[arg(long)]
        restart: bool,
        /// Continue without a node that has failed midway and is switched off; can be repeated
        #[arg(long = "lost-node", value_name = "NODE")]
        lost_nodes: Vec<NodeName>,
    },
    /// Give up the way back to Ganeti, and allow all of Gantry's features
    ///
    /// No instance may still be with Ganeti.
    ///
    /// Example: gantry adopt commit --force
    Commit {
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
    },
    /// Answer one request of the other commands, which run this on each node
    ///
    /// Example: gantry adopt serve
    #[command(hide = true)]
    Serve,
}

impl AdoptCommand {
    pub(crate) async fn run(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let action = match self {
            Self::Check => AdoptAction::Check,
            Self::Start { force } => AdoptAction::Start { force },
            Self::Status => AdoptAction::Status,
            Self::HandBack { force, restart, lost_nodes } => {
                AdoptAction::HandBack { force, restart, lost_nodes }
            }
            Self::Commit { force } => AdoptAction::Commit { force },
            Self::Serve => AdoptAction::Serve,
        };
        ctx.machine.clone().adopt(ctx, action).await
    }
}
