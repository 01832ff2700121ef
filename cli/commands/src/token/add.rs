//! `gantry token add`

use gantry_client::NewToken;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::accounts::{Right, TOKEN_DAYS_DEFAULT, TOKEN_DAYS_MAX, TokenRequest, UserName};
use gantry_model::names::ProjectName;
use serde_json::json;

use crate::user::find_right;

/// Create a token, and print its secret
///
/// The secret is never shown again. Programs send it as `Authorization: Bearer SECRET`. A token
/// never has more rights than its user has at the time.
///
/// Example: gantry token add ann --right manage --project shop --description deployment
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: UserName,
    /// The most that the token may do
    #[arg(long, value_name = "RIGHT", value_parser = Right::ALL.map(Right::as_str),
        default_value = "read")]
    right: String,
    /// The only project in which it works
    #[arg(long, value_name = "PROJECT")]
    project: Option<ProjectName>,
    /// Days until it expires, up to 3650
    #[arg(long, value_name = "NUMBER", default_value_t = TOKEN_DAYS_DEFAULT,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(TOKEN_DAYS_MAX)))]
    days: u32,
    /// What it is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let token = NewToken::generate(TokenRequest {
        parent: None,
        user: args.user,
        description: args.description.unwrap_or_default(),
        right: find_right(&args.right).expect("clap has checked it"),
        project: args.project,
        valid_days: args.days,
    });
    ctx.client().await?.change_accounts(vec![token.change]).await?;
    ctx.set_document(json!({ "id": token.id, "secret": token.secret }));
    ctx.print_line(&token.secret)
}
