//! Confirmation prompts (`y/[n]/?`). With `--yes` the answer is yes; otherwise it is no
//! without a terminal.

use gantry_model::ids::InstanceUuid;
use gantry_model::query::Resource;
use tokio::io::AsyncReadExt as _;

use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::{CommandError, CommandErrorKind, Failure};

/// Maximum length of an answer. A longer line is treated like the end of the input.
const ANSWER_BYTES_MAX: usize = 256;

/// How many times a prompt is shown if the answers are invalid. A higher limit would loop for a
/// long time on typed-ahead input.
const PROMPTS_MAX: u32 = 5;

/// Asks a yes/no question. `yes` is the help text that describes what "y" does.
///
/// # Errors
/// [`Failure::Stream`] if the prompt cannot be written.
pub async fn confirm(
    ctx: &mut Context<'_>,
    question: &str,
    yes: &str,
) -> Result<bool, CommandError> {
    let subjects = Subjects::identify(ctx, ctx.typed_instances()).await;
    let choices = [('y', yes), ('n', "Do nothing")];
    let is_confirmed = choose(ctx, question, &choices).await? == Some('y');
    subjects.check(ctx, is_confirmed).await
}

/// The instances that a question is about. It can stay open for hours, and a name or its
/// abbreviation may then mean another instance.
struct Subjects {
    names: Vec<String>,
    /// `None` if nobody is asked, or if the names are not those of instances.
    uuids: Option<Vec<InstanceUuid>>,
}

impl Subjects {
    async fn identify(ctx: &mut Context<'_>, names: Vec<String>) -> Self {
        let is_asked = ctx.io.stdin_is_terminal && !ctx.globals.yes && !names.is_empty();
        let uuids = if is_asked { look_up(ctx, &names).await.ok() } else { None };
        Self { names, uuids }
    }

    /// Returns `is_confirmed`, or fails if the user has confirmed something that is no longer so.
    async fn check(self, ctx: &mut Context<'_>, is_confirmed: bool) -> Result<bool, CommandError> {
        if let Some(uuids) = self.uuids.filter(|_| is_confirmed)
            && look_up(ctx, &self.names).await? != uuids
        {
            let text =
                "a name now means another instance than when you were asked; nothing was done";
            return Err(CommandError::failure(text));
        }
        Ok(is_confirmed)
    }
}

async fn look_up(
    ctx: &mut Context<'_>,
    names: &[String],
) -> Result<Vec<InstanceUuid>, CommandError> {
    Ok(ctx.client().await?.list_column(Resource::Instance, "uuid", names).await?)
}

/// Asks a yes/no question and fails with [`Failure::Declined`] unless the answer is yes.
pub async fn confirm_or_abort(
    ctx: &mut Context<'_>,
    question: &str,
    yes: &str,
) -> Result<(), CommandError> {
    if confirm(ctx, question, yes).await? {
        Ok(())
    } else {
        let declined = CommandError::new(CommandErrorKind::Declined, Failure::Declined);
        Err(declined.hint("use --force to skip the question"))
    }
}

/// Whether to ask a question that Ganeti's command does not have. Its scripts pass no option to
/// skip it, so they are not asked.
#[must_use]
pub fn asks_more_than_ganeti(ctx: &Context<'_>) -> bool {
    ctx.io.stdin_is_terminal || ctx.dialect == Dialect::Gantry
}

/// Shows a numbered list and asks for one of its entries; `None` if the user chooses none.
pub async fn select(
    ctx: &mut Context<'_>,
    question: &str,
    entries: &[String],
) -> Result<Option<String>, CommandError> {
    let list: String =
        entries.iter().enumerate().map(|(index, entry)| format!("{index}: {entry}\n")).collect();
    for _ in 0..PROMPTS_MAX {
        ctx.prompt(&format!("{list}{question}"))?;
        let typed = read_answer(ctx).await.filter(|line| !matches!(line.as_str(), "" | "x"));
        let Some(typed) = typed else { break };
        if let Some(selected) = typed.parse().ok().and_then(|index: usize| entries.get(index)) {
            return Ok(Some(selected.clone()));
        }
    }
    Ok(None)
}

/// Confirms an irreversible action by having the user type `name`, because `y` is typed too easily
/// out of habit. `risk` is printed first, and `object_kind` is a word such as `instance`.
///
/// # Errors
/// [`Failure::Stream`] if the prompt cannot be written.
pub async fn confirm_by_name(
    ctx: &mut Context<'_>,
    risk: &str,
    object_kind: &str,
    name: &str,
) -> Result<bool, CommandError> {
    ctx.warn(risk)?;
    let question = format!("Type the name of the {object_kind} to continue: ");
    let is_confirmed = prompt_for_name(ctx, &question, name).await?;
    if !is_confirmed && ctx.io.stdin_is_terminal {
        ctx.warn(&format!("Not confirmed: that is not {name}."))?;
    }
    Ok(is_confirmed)
}

/// Asks the user to pick one of `choices`. The last choice is the default. Returns `y` with
/// `--yes`, and else `None` if stdin is not a terminal.
async fn choose(
    ctx: &mut Context<'_>,
    question: &str,
    choices: &[(char, &str)],
) -> Result<Option<char>, CommandError> {
    if ctx.globals.yes {
        return Ok(Some('y'));
    }
    if !ctx.io.stdin_is_terminal {
        ctx.warn(question)?;
        ctx.warn("Not confirmed: there is no terminal.")?;
        return Ok(None);
    }
    let Some(((default, _), others)) = choices.split_last() else { return Ok(None) };
    let mut keys: String = others.iter().map(|(key, _)| format!("{key}/")).collect();
    keys.push_str(&format!("[{default}]/?: "));
    for _ in 0..PROMPTS_MAX {
        ctx.prompt(&format!("{question}\n{keys}"))?;
        let Some(typed) = read_answer(ctx).await else { return Ok(Some(*default)) };
        let typed = typed.to_lowercase();
        if typed.is_empty() {
            return Ok(Some(*default));
        }
        let long_form = |key: char| match key {
            'y' => "yes",
            'n' => "no",
            _ => "",
        };
        let is_chosen = |key: char| typed == key.to_string() || typed == long_form(key);
        if let Some((key, _)) = choices.iter().find(|(key, _)| is_chosen(*key)) {
            return Ok(Some(*key));
        }
        for (key, meaning) in choices {
            ctx.warn(&format!(" {key} - {meaning}"))?;
        }
        ctx.warn(" ? - Show this help")?;
    }
    Ok(Some(*default))
}

/// Maximum number of objects listed with the prompt. A longer list is shown on request.
const LISTED_MAX: usize = 20;

/// Asks whether to operate on several objects and lists their `names`. `object_kind` is a plural
/// such as `instances`, and `extra` is inserted before the question.
///
/// # Errors
/// [`Failure::Stream`] if the prompt cannot be written.
pub async fn confirm_multiple(
    ctx: &mut Context<'_>,
    verb: &str,
    object_kind: &str,
    names: &[String],
    extra: &str,
) -> Result<bool, CommandError> {
    let question = format!(
        "The {verb} will operate on {} {object_kind}.\n{extra}Do you want to continue?",
        names.len()
    );
    let list = names.iter().map(|name| format!("  {name}")).collect::<Vec<_>>().join("\n");
    let listed = format!("{question}\nAffected {object_kind}:\n{list}");
    let yes = format!("Yes, execute the {verb}");
    let no = format!("No, abort the {verb}");
    let choices = [('y', yes.as_str()), ('n', no.as_str())];
    let instances = if object_kind == "instances" { names.to_vec() } else { Vec::new() };
    let subjects = Subjects::identify(ctx, instances).await;
    if names.len() > LISTED_MAX && ctx.io.stdin_is_terminal {
        let view = format!("View the list of affected {object_kind}");
        let choices = [('y', yes.as_str()), ('v', view.as_str()), ('n', no.as_str())];
        match choose(ctx, &question, &choices).await? {
            Some('v') => {}
            choice => return subjects.check(ctx, choice == Some('y')).await,
        }
    }
    let is_confirmed = choose(ctx, &listed, &choices).await? == Some('y');
    subjects.check(ctx, is_confirmed).await
}

/// Shows `question` and returns whether the user typed `name`. For actions where `y` is too easy.
///
/// # Errors
/// [`Failure::Stream`] if the prompt cannot be written.
pub async fn prompt_for_name(
    ctx: &mut Context<'_>,
    question: &str,
    name: &str,
) -> Result<bool, CommandError> {
    if ctx.globals.yes {
        return Ok(true);
    }
    if !ctx.io.stdin_is_terminal {
        ctx.warn("Not confirmed: there is no terminal. Use --yes-do-it to skip the question.")?;
        return Ok(false);
    }
    ctx.prompt(question)?;
    Ok(read_answer(ctx).await.is_some_and(|typed| typed == name))
}

/// Reads one trimmed line. Returns `None` at the end of the input, on a read error, or if the line
/// is too long or not UTF-8.
pub async fn read_answer(ctx: &mut Context<'_>) -> Option<String> {
    let mut line = Vec::new();
    loop {
        match ctx.io.stdin.read_u8().await {
            Ok(b'\n') => return String::from_utf8(line).ok().map(|line| line.trim().to_owned()),
            Ok(byte) if line.len() < ANSWER_BYTES_MAX => line.push(byte),
            Ok(_) | Err(_) => return None,
        }
    }
}
