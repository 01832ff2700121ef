//! `gantry user list`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::listing::rows::{Column, column, show_rows};
use gantry_framework::options::ListArgs;
use gantry_model::accounts::{Right, User, UserName};
use gantry_model::names::ProjectName;
use gantry_model::query::{Cell, FieldKind};
use serde_json::json;

/// List the users of the cluster
///
/// `gantry gateway list-users` shows those in the users file of a gateway.
///
/// Example: gantry user list
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    list: ListArgs,
}

struct Row {
    name: UserName,
    user: User,
    projects: Vec<ProjectName>,
}

const COLUMNS: &[Column<Row>] = &[
    column!("name", "User", Text, |row| Cell::Value(json!(row.name))),
    column!("right", "Right", Text, |row| {
        Cell::Value(json!(row.user.right.map_or("none", Right::as_str)))
    }),
    column!("has_password", "Password", Bool, |row| Cell::Value(json!(
        row.user.password.is_some()
    ))),
    column!("has_second_factor", "SecondFactor", Bool, |row| Cell::Value(json!(
        row.user.second_factor.is_some()
    ))),
    column!("projects", "Projects", Other, |row| Cell::Value(json!(row.projects))),
];

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let accounts = ctx.client().await?.query_accounts(None).await?;
    let rows = accounts.users.iter().map(|(name, user)| {
        let projects =
            accounts.projects.iter().filter(|(_, project)| project.members.contains_key(name));
        Row {
            name: name.clone(),
            user: user.clone(),
            projects: projects.map(|(name, _)| name.clone()).collect(),
        }
    });
    show_rows(ctx, COLUMNS, &Vec::from_iter(rows), &args.list)
}
