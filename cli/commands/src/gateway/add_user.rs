//! `gantry gateway add-user`

use clap::builder::NonEmptyStringValueParser;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::GatewayUser;
use serde_json::json;

use crate::installation::gateway::DirectoryArgs;
use crate::user::password::read_new_password;

/// Add a user to the users file of this gateway, or replace one
///
/// `gantry user add` adds one for all gateways instead, who can have tokens and projects.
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
    let password = if oidc { None } else { Some(read_new_password(ctx).await?) };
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
