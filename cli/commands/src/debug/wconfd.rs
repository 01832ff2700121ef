//! `gantry debug wconfd` (C39). The master does the work of Ganeti's daemon of that name.

use gantry_model::query::Resource;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::CommandError;
use crate::records::{Record, leaf, records};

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

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let argument = args.argument.unwrap_or_default();
    if matches!(args.function, Function::Listlocks) && argument.parse::<u64>().is_err() {
        return Err(CommandError::argument(format!("{argument:?} is not a job number")));
    }
    let locks = ctx.client().await?.query(Resource::Lock, &["name", "mode", "owner"], &[]).await?;
    let held = records(&locks).filter(|lock| !lock.items("owner").is_empty());
    let is_its = |lock: &Record<'_>| lock.items("owner").iter().any(|job| leaf(job) == argument);
    let of = |lock: Record<'_>, fields: &[&str]| -> Value {
        fields.iter().map(|field| json!(lock.value(field))).collect()
    };
    let answer: Value = match args.function {
        Function::Echo => argument.as_str().into(),
        Function::Listlocks => held.filter(is_its).map(|it| of(it, &["name", "mode"])).collect(),
        Function::Listalllocks => held.map(|it| it.text("name")).collect(),
        Function::Listalllocksowners => held.map(|it| of(it, &["name", "mode", "owner"])).collect(),
        Function::Cleanuplocks => "nothing to do: the end of a job releases its locks".into(),
        Function::Flushconfig => "nothing to do: each change is on disk before it counts".into(),
    };
    ctx.say(&format!(
        "Answer: {}",
        answer.as_str().map_or_else(|| answer.to_string(), Into::into)
    ))?;
    ctx.set_document(json!({ "answer": answer }));
    Ok(())
}
