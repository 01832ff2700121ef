//! The `gantry ovf` commands, also available as `ovfconverter`.

pub(crate) use gantry_convert::OvfCommand;
use gantry_convert::{ConvertError, Event};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::output::escape::escape_controls;
use gantry_model::search_paths::export_dir;
use gantry_wire::ErrorChain;
use serde_json::json;

pub(crate) async fn run(ctx: &mut Context<'_>, command: OvfCommand) -> Result<(), CommandError> {
    let exports = export_dir(&ctx.state_dir());
    let (sender, mut events) = tokio::sync::mpsc::channel(16);
    let task = tokio::task::spawn_blocking(move || {
        gantry_convert::run(&command, &exports, &mut |event| drop(sender.blocking_send(event)))
    });
    let mut changes = Vec::new();
    while let Some(event) = events.recv().await {
        match event {
            Event::Progress(line) => ctx.warn(&line)?,
            Event::Copied(_) => {}
            Event::Change(line) => {
                ctx.warn(&format!("Not kept: {line}"))?;
                changes.push(line);
            }
            Event::Warning(line) => ctx.warn(&format!("Warning: {line}"))?,
        }
    }
    let path = task.await.map_err(bug)?.map_err(convert_error)?;
    ctx.set_document(json!({ "path": path.display().to_string(), "not_kept": changes }));
    ctx.print_line(&path.display().to_string())
}

pub(crate) fn bug(panic: tokio::task::JoinError) -> CommandError {
    CommandError::new(CommandErrorKind::Internal, Failure::Bug(panic.to_string()))
}

pub(crate) fn convert_error(error: ConvertError) -> CommandError {
    // It may repeat what another host has printed.
    let text = escape_controls(&ErrorChain(&error).to_string());
    match error {
        ConvertError::Usage { .. } => CommandError::argument(text),
        _ => CommandError::new(CommandErrorKind::Failed, Failure::Message(text)),
    }
}
