//! `gantry debug wconfd`. In Gantry, the master does the work of Ganeti's wconfd.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::jobs::locks::LockMode;
use gantry_model::query::Resource;
use serde::Deserialize;
use serde_json::{Value, json};

/// Ask the master what Ganeti's wconfd is asked
///
/// `gantry debug locks` shows the locks as a table.
///
/// Example: gantry debug wconfd listlocks 17
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// What to ask
    #[arg(value_name = "FUNCTION")]
    function: Function,
    /// The text for echo, or the job for listlocks
    #[arg(value_name = "ARGUMENT",
        required_if_eq_any = [("function", "echo"), ("function", "listlocks")])]
    argument: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Function {
    /// Print the text when the master has answered
    Echo,
    /// The locks of a job, with their modes
    Listlocks,
    /// All locks that are held
    Listalllocks,
    /// The same, with the jobs that hold them
    Listalllocksowners,
    /// Explain that locks need no cleaning
    Cleanuplocks,
    /// Explain that the configuration needs no flushing
    Flushconfig,
}

#[derive(Deserialize)]
struct Lock {
    name: String,
    mode: Option<LockMode>,
    /// The ids of the jobs that hold the lock.
    #[serde(rename = "owner")]
    owners: Vec<String>,
}

impl View for Lock {
    const RESOURCE: Resource = Resource::Lock;
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let argument = args.argument.unwrap_or_default();
    if matches!(args.function, Function::Listlocks) && argument.parse::<u64>().is_err() {
        return Err(CommandError::argument(format!("{argument:?} is not a job number")));
    }
    let locks: Vec<Lock> = ctx.client().await?.list(&[]).await?;
    let held = locks.iter().filter(|lock| !lock.owners.is_empty());
    let answer: Value = match args.function {
        Function::Echo => argument.as_str().into(),
        Function::Listlocks => held
            .filter(|lock| lock.owners.contains(&argument))
            .map(|lock| json!([lock.name, lock.mode]))
            .collect(),
        Function::Listalllocks => held.map(|lock| lock.name.as_str()).collect(),
        Function::Listalllocksowners => {
            held.map(|lock| json!([lock.name, lock.mode, lock.owners])).collect()
        }
        Function::Cleanuplocks => "nothing to do: the end of a job releases its locks".into(),
        Function::Flushconfig => "nothing to do: each change is on disk before it counts".into(),
    };
    ctx.print_line(&format!(
        "Answer: {}",
        answer.as_str().map_or_else(|| answer.to_string(), Into::into)
    ))?;
    ctx.set_document(json!({ "answer": answer }));
    Ok(())
}
