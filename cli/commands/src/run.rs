//! Runs one command, from parsing the arguments to the exit code.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt as _;
use gantry_framework::command_log::CommandLog;
use gantry_framework::context::{CLIENT_CLOSE_TIMEOUT, Connect, Context};
use gantry_framework::dialect::Dialect;
use gantry_framework::error::text::{elide_long_words, error_lines, failure_lines};
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::exit_code::ExitCode;
use gantry_framework::io::Io;
use gantry_framework::machine::Machine;
use gantry_framework::output::escape::escape_json_controls;
use gantry_framework::output::json::fault_document;
use gantry_framework::program::Program;
use gantry_framework::suggest::suggest_names;
use serde_json::{Value, json};

use crate::app::{self, EarlyExit, Invocation};
use crate::dialect;

/// Runs the command in `args`, whose first element is the name of the program.
pub async fn run(
    args: Vec<OsString>,
    io: &mut Io,
    machine: Arc<dyn Machine>,
    connect: Arc<dyn Connect>,
) -> ExitCode {
    let program = args.first().map_or(Program::Gantry, |path| Program::from_path(path));
    let (dialect, invocation) = match parse(program, &args, io) {
        Ok(parsed) => parsed,
        Err(no_command) => return print_no_command(io, no_command),
    };
    let Invocation { globals, command, name: (noun, verb), shown_row, typed_names } = invocation;
    let is_daemon = command.is_daemon();
    let is_logged = command.is_logged();
    if globals.debug > 0 && !is_daemon {
        (io.start_logging)(globals.debug);
    }
    let mut interrupt = std::future::pending().boxed();
    if !command.handles_interrupt() {
        interrupt = std::mem::replace(&mut io.interrupt, interrupt);
    }
    if is_daemon {
        interrupt = std::future::pending().boxed();
    }
    let mut ctx = Context::new(io, globals, machine, connect, noun, verb);
    ctx.program = program;
    ctx.dialect = dialect;
    ctx.shown_row = shown_row;
    for (resource, names) in typed_names {
        ctx.record_typed_names(resource, &names);
    }
    let log = is_logged.then(|| CommandLog::begin(&ctx, &args));
    let result = tokio::select! {
        biased;
        result = command.run(&mut ctx) => result,
        () = interrupt => {
            Err(CommandError::new(CommandErrorKind::Interrupted, Failure::Interrupted))
        }
    };

    let code = finish(&mut ctx, program, result).await;
    if let Some(log) = log {
        log.end(&ctx, code);
    }
    code
}

fn parse(program: Program, args: &[OsString], io: &Io) -> Result<(Dialect, Invocation), EarlyExit> {
    let dialect =
        Dialect::of(program, io).map_err(|error| EarlyExit::Usage(format!("error: {error}\n")))?;
    let invocation = match dialect {
        Dialect::Gantry => dialect::parse(args, io)?,
        Dialect::Ganeti => app::parse(args, io)?,
    };
    Ok((dialect, invocation))
}

async fn finish(
    ctx: &mut Context<'_>,
    program: Program,
    result: Result<(), CommandError>,
) -> ExitCode {
    let mut result = match result {
        Ok(()) => Ok(()),
        Err(mut error) if error.kind == CommandErrorKind::Interrupted => {
            if let Some(job) = ctx.awaited_job {
                error.hints.push(format!("job {job} continues; `gantry job watch {job}` shows it"));
            }
            error.hints.extend(ctx.hint_if_interrupted.take());
            Err(error)
        }
        Err(error) => Err(suggest_names(ctx.connected_client(), ctx.typed_names(), error).await),
    };
    let state_dir = ctx.globals.state_dir.clone();
    for hint in result.as_mut().err().iter_mut().flat_map(|error| &mut error.hints) {
        *hint = program.rewrite_command_names(hint);
        if let Some(state_dir) = &state_dir {
            *hint = add_state_dir_to_hint(hint, state_dir);
        }
    }
    if let Some(client) = ctx.connected_client() {
        client.close(CLIENT_CLOSE_TIMEOUT).await;
    }
    let printed = print_document(ctx, result.as_ref().err());
    match result.and(printed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let coloured = ctx.io.stderr_is_coloured();
            // If the output pipe is closed, nobody is left to read an error message.
            if error.kind != CommandErrorKind::BrokenPipe {
                for line in error_lines(&error, ctx.dialect, coloured) {
                    drop(ctx.warn(&line));
                }
            }
            error.kind.into()
        }
    }
}

/// Appends `--state-dir` to each Gantry command that the hint quotes in backticks.
fn add_state_dir_to_hint(hint: &str, state_dir: &Path) -> String {
    let is_ours = |text: &str| text.starts_with("gantry ") || text.starts_with("gnt-");
    let parts = hint.split('`').enumerate().map(|(number, part)| match number % 2 {
        1 if is_ours(part) => format!("{part} --state-dir {}", state_dir.display()),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

fn print_document(ctx: &mut Context<'_>, error: Option<&CommandError>) -> Result<(), CommandError> {
    ctx.clear_status()?;
    let document = ctx.take_document();
    if !ctx.json() {
        return Ok(());
    }
    let document = match (document, error) {
        (document, None) => document.unwrap_or_else(|| json!({})),
        (Some(Value::Object(mut object)), Some(error)) => {
            object.insert("error".to_owned(), error_document(error, ctx.dialect));
            Value::Object(object)
        }
        (None, Some(error)) => json!({"error": error_document(error, ctx.dialect)}),
        (Some(result), Some(error)) => {
            json!({"result": result, "error": error_document(error, ctx.dialect)})
        }
    };
    let text = serde_json::to_string_pretty(&document).map_err(|error| {
        CommandError::new(CommandErrorKind::Internal, serialization_bug(&error))
    })?;
    ctx.print(&format!("{}\n", escape_json_controls(&text)))
}

fn serialization_bug(error: &serde_json::Error) -> Failure {
    Failure::Bug(format!("the result cannot be written as JSON: {error}"))
}

fn error_document(error: &CommandError, dialect: Dialect) -> Value {
    let reword = |lines: &[String]| Vec::from_iter(lines.iter().map(|line| dialect.reword(line)));
    let mut text = failure_lines(&error.error, dialect);
    if text.is_empty() {
        text.push(error.error.to_string());
    }
    json!({
        "exit_code": ExitCode::from(error.kind).0,
        "text": reword(&text),
        "hints": reword(&error.hints),
        "fault": error.fault().map(fault_document),
    })
}

fn print_no_command(io: &mut Io, no_command: EarlyExit) -> ExitCode {
    let empty = String::new();
    let (stdout, stderr, code) = match no_command {
        EarlyExit::Help(text) => (text, empty, ExitCode::SUCCESS),
        EarlyExit::Version(line) => (format!("{line}\n"), empty, ExitCode::SUCCESS),
        EarlyExit::NoSubcommand { message, list } => {
            (list, message, ExitCode::from(CommandErrorKind::NoSubcommand))
        }
        EarlyExit::Arguments(text) => (empty, text, ExitCode::from(CommandErrorKind::Failed)),
        EarlyExit::Usage(text) => (empty, text, ExitCode::from(CommandErrorKind::Usage)),
    };
    for (out, text) in [(&mut io.stderr, elide_long_words(&stderr)), (&mut io.stdout, stdout)] {
        if out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_err() {
            return ExitCode::FAILURE;
        }
    }
    code
}
