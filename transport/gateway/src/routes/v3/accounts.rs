//! The routes for logins, users, tokens and projects.

use super::{ANYONE, LOGIN, READ_SOME, WRITE, operation};
use crate::routes::{Argument, ArgumentKind, Mode, Route, argument};
use crate::v3::content::Content;
use crate::v3::{projects, second_factor, session, users};

const CALLBACK: [&str; 7] =
    ["code", "state", "error", "error_description", "iss", "session_state", "scope"];

fn from_provider(name: &'static str) -> Argument {
    argument(name, ArgumentKind::Text, "From the provider.")
}

pub(super) fn login_routes() -> Vec<Route> {
    vec![
        operation("get_session", "GET /3/session", ANYONE)
            .summary("Show who is logged in")
            .answers(session::show),
        operation("log_in", "POST /3/session", ANYONE)
            .summary("Log in, and get a cookie")
            .takes_body(session::open),
        operation("log_out", "DELETE /3/session", ANYONE)
            .summary("Log out")
            .answers(session::close)
            .returns(Content::Empty),
        operation("change_password", "PUT /3/session/password", LOGIN)
            .summary("Change your own password")
            .takes_body(users::change_password),
        operation("get_second_factor", "GET /3/session/second-factor", LOGIN)
            .summary("Show whether you have a second factor")
            .answers(second_factor::show),
        operation("generate_totp_secret", "POST /3/session/second-factor/secret", LOGIN)
            .summary("Generate a secret for an authenticator app")
            .answers(second_factor::generate_secret),
        operation("add_second_factor", "POST /3/session/second-factor", LOGIN)
            .summary("Add your second factor, and get recovery codes")
            .takes_body(second_factor::add),
        operation("remove_second_factor", "POST /3/session/second-factor/remove", LOGIN)
            .summary("Remove your second factor")
            .takes_body(second_factor::remove),
        operation("start_oidc_login", "GET /3/oidc/start", ANYONE)
            .summary("Go to the OpenID provider")
            .answers(session::start_oidc_login)
            .with_mode(Mode::SingleSignOn)
            .returns(Content::Redirect),
        operation("complete_oidc_login", "GET /3/oidc/callback", ANYONE)
            .summary("Return from the OpenID provider")
            .answers(session::complete_oidc_login)
            .with_arguments(&CALLBACK.map(from_provider))
            .with_mode(Mode::SingleSignOn)
            .returns(Content::Redirect),
    ]
}

pub(super) fn user_routes() -> Vec<Route> {
    vec![
        operation("list_users", "GET /3/users", WRITE).summary("List users").answers(users::list),
        operation("create_user", "POST /3/users", WRITE)
            .summary("Add a user")
            .takes_body(users::create),
        operation("get_user", "GET /3/users/{user_name}", WRITE)
            .summary("Show a user")
            .shows(users::show),
        operation("update_user", "PATCH /3/users/{user_name}", WRITE)
            .summary("Change a user")
            .takes_body(users::update),
        operation("delete_user", "DELETE /3/users/{user_name}", WRITE)
            .summary("Remove a user, with all tokens")
            .answers(users::delete),
        operation("reset_second_factor", "DELETE /3/users/{user_name}/second-factor", WRITE)
            .summary("Remove a user's second factor")
            .answers(second_factor::reset),
        operation("list_tokens", "GET /3/tokens", LOGIN)
            .summary("List your tokens, or all with `write`")
            .answers(users::list_tokens),
        operation("create_token", "POST /3/tokens", LOGIN)
            .summary("Create a token")
            .takes_body(users::create_token),
        operation("get_token", "GET /3/tokens/{token_id}", LOGIN)
            .summary("Show a token")
            .answers(users::show_token),
        operation("revoke_token", "DELETE /3/tokens/{token_id}", LOGIN)
            .summary("Revoke a token")
            .answers(users::revoke_token),
    ]
}

pub(super) fn project_routes() -> Vec<Route> {
    vec![
        operation("list_projects", "GET /3/projects", READ_SOME)
            .summary("List projects")
            .answers(projects::list),
        operation("create_project", "POST /3/projects", WRITE)
            .summary("Create a project")
            .takes_body(projects::create),
        operation("get_project", "GET /3/projects/{project_name}", READ_SOME)
            .summary("Show a project")
            .shows(projects::show),
        operation("update_project", "PATCH /3/projects/{project_name}", WRITE)
            .summary("Change a project")
            .takes_body(projects::update),
        operation("delete_project", "DELETE /3/projects/{project_name}", WRITE)
            .summary("Remove an empty project")
            .answers(projects::delete),
        operation("get_member", "GET /3/projects/{project_name}/members/{user_name}", READ_SOME)
            .summary("Show a member")
            .shows(projects::show_member),
        operation("set_member", "PUT /3/projects/{project_name}/members/{user_name}", WRITE)
            .summary("Give a user a role")
            .takes_body(projects::set_member),
        operation("remove_member", "DELETE /3/projects/{project_name}/members/{user_name}", WRITE)
            .summary("Remove a member")
            .answers(projects::remove_member),
    ]
}
