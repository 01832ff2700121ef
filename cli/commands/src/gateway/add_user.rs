//! `gantry gateway add-user`

use clap::builder::NonEmptyStringValueParser;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::GatewayUser;
use serde_json::json;
use tokio::io::AsyncReadExt as _;

use crate::installation::gateway::DirectoryArgs;

/// The allowed length of a password, in characters. Even the shortest password is hard to guess at
/// the gateway's rate limit.
const PASSWORD_LENGTHS: std::ops::RangeInclusive<usize> = 8..=1024;

/// Add a user of the remote API and the web interface, or replace one
///
/// It asks for a password of at least 8 characters, or reads one line from standard input. The
/// change takes effect with the next request. Each gateway has its own file, `users`, in Ganeti's
/// format; to change only the rights of a user, edit its line there.
///
/// Rights: `list` is what Ganeti shows to anyone; `read` is everything else to read; `operate` adds
/// start, stop, reboot and consoles; `write` is everything, which amounts to root on all nodes.
/// All but `write` can be limited to instances with :name=PATTERN, :tag=TAG or :group=GROUP.
///
/// Example: gantry gateway add-user ann --rights read,operate:tag=web
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user; with --oidc also @GROUP
    name: String,
    /// Rights, separated by commas; by default a user keeps its rights, and a new one gets `read`
    #[arg(long, value_name = "RIGHT,...", value_parser = NonEmptyStringValueParser::new())]
    rights: Option<String>,
    /// The user logs in at the OpenID Connect provider, and has no password here
    #[arg(long)]
    oidc: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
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

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { name, rights, oidc, directory: DirectoryArgs { directory } } = args;
    // An OIDC user and a local user with the same name may be different people.
    let users = ctx.machine.list_gateway_users(&directory)?;
    let find =
        |oidc| users.iter().rfind(|user| user.name == name && (user.login == "oidc") == oidc);
    let old_rights = find(oidc).filter(|_| rights.is_none()).map(|user| user.rights.clone());
    let keeps_rights = old_rights.is_some();
    let rights = rights.or(old_rights).unwrap_or_else(|| "read".to_owned());
    if let Err(error) = ctx.machine.check_gateway_user(&name, oidc, &rights) {
        let hint = "the users file has this already; replace it with --rights";
        return Err(if keeps_rights { CommandError::from(error).hint(hint) } else { error.into() });
    }
    let password = if oidc { None } else { Some(read_password(ctx, "Password: ").await?) };
    if !oidc && ctx.io.stdin_is_terminal && Some(read_password(ctx, "Again: ").await?) != password {
        return Err(CommandError::argument("the passwords differ"));
    }
    let user = GatewayUser { password, rights: rights.clone() };
    let existed = ctx.machine.change_gateway_user(&directory, &name, Some(user))?;
    if let Some(old) = find(!oidc) {
        let login = if oidc { "with a password" } else { "at the provider" };
        ctx.warn(&format!("{name} no longer logs in {login}; that login had {}", old.rights))?;
    }
    ctx.set_document(json!({ "name": name, "rights": rights, "is_replaced": existed }));
    let verb = if existed { "Replaced" } else { "Added" };
    ctx.print_line(&format!("{verb} the user {name}, with the rights {rights}."))
}
