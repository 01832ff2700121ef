//! The `gantry repository modify` command.

use std::path::PathBuf;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::names::RepositoryName;

use super::settings::Settings;

const KEY_CHANGE_HINT: &str =
    "later backups may open only with the new key: keep both key files and repeat the command";

/// Change the schedule, the retention, the credentials or the key of a repository
///
/// `gantry backup catalog INSTANCE` then shows which backups the next prune removes.
///
/// Example: gantry repository modify --keep-daily 7 --keep-monthly 12 nas
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the repository
    #[arg(value_name = "NAME")]
    name: RepositoryName,
    /// File with the key that replaces the present one; a key is written to it if it does not exist
    ///
    /// The new key opens all backups. If the command fails, keep both keys and repeat it.
    #[arg(long, value_name = "FILE")]
    new_key_file: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    if args.settings == Settings::default() && args.new_key_file.is_none() {
        return Err(CommandError::argument("give at least one setting to change"));
    }
    let mut op = args.settings.into_opcode(args.name)?;
    if let Some(path) = &args.new_key_file {
        super::add::add_key(&mut op, "--new-key-file", path, args.job.takes_effect())?;
    }
    let request = ctx.request(op, &args.job.op_options());
    let may_change_key = args.new_key_file.is_some() && args.job.takes_effect();
    if let Err(error) = run_one(ctx, request, args.job.submit).await {
        return Err(if may_change_key { error.hint(KEY_CHANGE_HINT) } else { error });
    }
    if let Some(path) = args.new_key_file.filter(|_| args.job.takes_effect()) {
        ctx.prompt(&format!(
            "The new key is in {}. Keep a copy outside the cluster: a restore needs it.\n",
            path.display()
        ))?;
    }
    Ok(())
}
