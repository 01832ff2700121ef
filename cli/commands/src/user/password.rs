//! Reads a new password.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::PASSWORD_LENGTHS;
use tokio::io::AsyncReadExt as _;

/// Reads one line from standard input, or asks twice on a terminal.
pub(crate) async fn read_new_password(ctx: &mut Context<'_>) -> Result<String, CommandError> {
    let password = read_password(ctx, "Password: ").await?;
    if ctx.io.stdin_is_terminal && read_password(ctx, "Again: ").await? != password {
        return Err(CommandError::argument("the passwords differ"));
    }
    Ok(password)
}

/// Reads a password from stdin. A terminal is put into raw mode to hide the input, so this function
/// handles backspace, Ctrl-C and Ctrl-D itself.
async fn read_password(ctx: &mut Context<'_>, prompt: &str) -> Result<String, CommandError> {
    let is_terminal = ctx.io.stdin_is_terminal;
    let raw_mode = is_terminal.then(|| ctx.io.terminal.enter_raw_mode()).transpose();
    let raw_mode =
        raw_mode.map_err(|error| CommandError::argument(format!("cannot hide input: {error}")))?;
    if is_terminal {
        ctx.prompt(prompt)?;
    }
    let mut input = Vec::new();
    let mut is_canceled = false;
    while input.len() <= size_of::<char>() * PASSWORD_LENGTHS.end() {
        match ctx.io.stdin.read_u8().await {
            Ok(b'\r' | b'\n') | Err(_) => break,
            Ok(0x03 | 0x04) if is_terminal => {
                is_canceled = true;
                break;
            }
            Ok(0x7f | 0x08) if is_terminal => {
                while input.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            Ok(byte) => input.push(byte),
        }
    }
    if let Some(raw_mode) = raw_mode {
        drop(raw_mode);
        ctx.prompt("\n")?;
    }
    if is_canceled {
        return Err(CommandError::argument("nothing was changed"));
    }
    let password = String::from_utf8(input).ok();
    let password = password.filter(|text| PASSWORD_LENGTHS.contains(&text.chars().count()));
    password.ok_or_else(|| CommandError::argument("the password must have 8 to 1024 characters"))
}
