//! `gantry cluster renew-crypto`

use std::path::PathBuf;

use gantry_framework::confirm::confirm;
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::opcodes::ClusterRenewCrypto;

use crate::gateway::keys::KeyArgs;

/// Replace the cluster's certificates
///
/// A new cluster certificate is a new certificate authority. It also replaces the certificates of
/// all nodes, of the administrator and of the reader. Nothing is interrupted. Nodes that are off
/// renew their certificates when they return.
///
/// The keys of the gateways are replaced at once, without a job, on the master candidates that are
/// online. A node that has them can pose as any gateway.
///
/// Example: gantry cluster renew-crypto --new-cluster-certificate
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Create a new certificate authority, and replace all certificates
    #[arg(long)]
    new_cluster_certificate: bool,
    /// Create new keys and certificates for all nodes
    #[arg(long)]
    new_node_certificates: bool,
    #[command(flatten)]
    gateways: KeyArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Show more details
    #[arg(short, long)]
    verbose: bool,
    /// Ignored: the command does not use ssh
    #[arg(long, hide = true)]
    no_ssh_key_check: bool,
    #[command(flatten)]
    without_meaning: UnsupportedArgs,
    #[command(flatten)]
    job: JobArgs,
}

/// Ganeti options that Gantry does not support. Each is rejected with an explanation.
#[derive(Clone, Debug, clap::Args)]
struct UnsupportedArgs {
    /// Refused, with the reason
    #[arg(long, hide = true)]
    new_cluster_domain_secret: bool,
    /// Refused, with the reason
    #[arg(long, hide = true, value_name = "FILE")]
    cluster_domain_secret: Option<PathBuf>,
    /// Refused, with the reason
    #[arg(long, hide = true)]
    new_spice_certificate: bool,
    /// Refused, with the reason
    #[arg(long, hide = true, value_name = "FILE")]
    spice_certificate: Option<PathBuf>,
    /// Refused, with the reason
    #[arg(long, hide = true, value_name = "FILE")]
    spice_ca_certificate: Option<PathBuf>,
    /// Refused, with the reason
    #[arg(long, hide = true)]
    new_ssh_keys: bool,
    /// Refused, with the reason
    #[arg(long, hide = true, value_name = "BITS")]
    ssh_key_bits: Option<String>,
    /// Refused, with the reason
    #[arg(long, hide = true, value_name = "TYPE")]
    ssh_key_type: Option<String>,
}

const NO_MOVES: &str = "each move between clusters has a secret of its own";
const NO_SPICE: &str = "SPICE takes its certificates from the parameter spice_x509_path";
const NO_SSH: &str = "nodes use certificates and have no ssh keys";

impl UnsupportedArgs {
    /// Returns the first unsupported option that was given, and the reason why it is unsupported.
    fn first_given(&self) -> Option<(&'static str, &'static str)> {
        [
            (self.new_cluster_domain_secret, "--new-cluster-domain-secret", NO_MOVES),
            (self.cluster_domain_secret.is_some(), "--cluster-domain-secret", NO_MOVES),
            (self.new_spice_certificate, "--new-spice-certificate", NO_SPICE),
            (self.spice_certificate.is_some(), "--spice-certificate", NO_SPICE),
            (self.spice_ca_certificate.is_some(), "--spice-ca-certificate", NO_SPICE),
            (self.new_ssh_keys, "--new-ssh-keys", NO_SSH),
            (self.ssh_key_bits.is_some(), "--ssh-key-bits", NO_SSH),
            (self.ssh_key_type.is_some(), "--ssh-key-type", NO_SSH),
        ]
        .into_iter()
        .find_map(|(is_set, option, reason)| is_set.then_some((option, reason)))
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if let Some((option, reason)) = args.without_meaning.first_given() {
        return Err(CommandError::argument(format!("{option} cannot be used: {reason}")));
    }
    let has_job = args.new_cluster_certificate || args.new_node_certificates;
    let has_keys = !args.gateways.is_empty();
    if !has_job && !has_keys {
        let text = "nothing to renew: give --new-cluster-certificate, --new-node-certificates, \
                    --new-rapi-certificate, --rapi-certificate or --new-confd-hmac-key";
        return Err(CommandError::argument(text));
    }
    if has_keys && !args.job.takes_effect() {
        let text =
            "the keys of the gateways are replaced without a job, so there is no plan or dry run";
        return Err(CommandError::argument(text));
    }
    let renewal = args.gateways.prepare(ctx).await?;
    if !args.force && args.job.takes_effect() {
        let node_warning = "This replaces the certificates of all nodes and may take some time. \
                            Credentials that were\ncopied to other machines may stop working.\n";
        let gateway_warning = "This replaces keys of the gateways. Clients that rely on the old \
                               ones stop working.\n";
        let mut question = String::new();
        if has_job {
            question.push_str(node_warning);
        }
        if has_keys {
            question.push_str(gateway_warning);
        }
        question.push_str("Continue?");
        if !confirm(ctx, &question, "Renew the cluster's certificates").await? {
            let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
            return Err(declined.hint("use --force to skip the question"));
        }
    }
    let op = ClusterRenewCrypto {
        node_certificates: args.new_node_certificates,
        cluster_certificate: args.new_cluster_certificate,
        verbose: args.verbose,
        ..ClusterRenewCrypto::default()
    };
    // Run the job first, so that no key changes if the job is rejected.
    if has_job {
        let request = ctx.request(op, &args.job.op_options());
        run_one(ctx, request, args.job.submit).await?;
    }
    renewal.apply(ctx).await?;
    if args.job.takes_effect() && !args.job.submit.submit {
        ctx.print_line(
            "All requested certificates and keys have been replaced. Running \"gnt-cluster \
             verify\" now is recommended.",
        )?;
    }
    Ok(())
}
