//! Version 3 handlers for users and tokens.

use std::collections::BTreeMap;

use gantry_api as api;
use gantry_client::NewToken;
use gantry_model::accounts::{
    AccountChange, AccountLogin, PasswordHash, TOKEN_DAYS_DEFAULT, Token, TokenRequest, UserName,
};
use gantry_model::messages::{AccountsOutcome, ChangeAccounts};
use hyper::StatusCode;
use serde_json::json;
use uuid::Uuid;

use crate::auth::Credential;
use crate::auth::rights::Right;
use crate::call::Call;
use crate::dispatch::audit_denial;
use crate::response::{ApiError, ApiResult};
use crate::v3::change::run_at_once;
use crate::v3::content::{Accepted, Json, JsonList};
use crate::v3::input::{check_password, parse, parse_optional};
use crate::v3::{names, views};

/// Applies the changes, and records them in the audit log without their hashes.
pub(super) async fn apply(call: &Call, changes: Vec<AccountChange>) -> ApiResult<Accepted> {
    let changed = send(call, changes).await? != AccountsOutcome::Unchanged;
    Ok(Accepted(api::Submitted { job: None, changed }))
}

async fn send(call: &Call, changes: Vec<AccountChange>) -> ApiResult<AccountsOutcome> {
    let details = changes.iter().filter_map(|change| match change {
        AccountChange::CheckLogin(_) => None,
        AccountChange::SetPassword(user, _) => Some(json!({ "set_password": user })),
        AccountChange::AddToken { id, request, .. } => Some(json!({ "add_token": [id, request] })),
        other => Some(json!(other)),
    });
    let details = details.collect();
    let message = ChangeAccounts {
        changes,
        expected: names::read_if_match(call)?,
        request: call.header("idempotency-key").map(|_| call.client.next_request_id()),
    };
    run_at_once(call, details, call.client.change_accounts_with(&message)).await
}

async fn query(call: &Call) -> ApiResult<Vec<api::User>> {
    let accounts = call.accounts().await?;
    let mut projects = BTreeMap::<&UserName, Vec<String>>::new();
    for (name, project) in &accounts.projects {
        for member in project.members.keys() {
            projects.entry(member).or_default().push(name.to_string());
        }
    }
    let items = accounts.users.iter().map(|(name, user)| api::User {
        name: name.to_string(),
        right: user.right.map(views::right),
        has_password: user.password.is_some(),
        has_second_factor: user.second_factor.is_some(),
        projects: projects.remove(name).unwrap_or_default(),
    });
    Ok(items.collect())
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::User>> {
    Ok(Json::list(&call, query(&call).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::User>> {
    Json::named(&call, query(&call).await?, |user| &user.name)
}

pub(crate) async fn create(call: Call, new: api::NewUser) -> ApiResult<Accepted> {
    let name: UserName = parse("/name", &new.name)?;
    if call.gateway.access.is_in_file(name.as_str()) {
        let text = format!("the gateway's users file has a user {name}, who would hide this one");
        return Err(ApiError::new(StatusCode::CONFLICT, "already_exists", text).at("/name"));
    }
    let mut changes = vec![
        AccountChange::AddUser(name.clone()),
        AccountChange::SetRight(name.clone(), new.right.map(to_right)),
    ];
    if let Some(password) = new.password {
        changes.push(AccountChange::SetPassword(name, hash(&call, "/password", password).await?));
    }
    apply(&call, changes).await
}

pub(crate) async fn update(call: Call, patch: api::UserPatch) -> ApiResult<Accepted> {
    let name: UserName = call.parameter("user_name")?;
    let mut changes = match (patch.right, patch.remove_right) {
        (Some(_), true) => {
            return Err(ApiError::invalid("/right", "it cannot be combined with remove_right"));
        }
        (None, false) => Vec::new(),
        (right, _) => vec![AccountChange::SetRight(name.clone(), right.map(to_right))],
    };
    if !call.accounts().await?.users.contains_key(&name) {
        return Err(ApiError::not_found(format!("there is no user {name}")));
    }
    if let Some(password) = patch.password {
        changes.push(AccountChange::SetPassword(name, hash(&call, "/password", password).await?));
    }
    apply(&call, changes).await
}

pub(crate) async fn delete(call: Call) -> ApiResult<Accepted> {
    apply(&call, vec![AccountChange::RemoveUser(call.parameter("user_name")?)]).await
}

pub(crate) async fn change_password(
    call: Call,
    request: api::PasswordChange,
) -> ApiResult<Accepted> {
    let login = own_login(&call)?;
    confirm_password(&call, login, "/old_password", &request.old_password).await?;
    let new = hash(&call, "/new_password", request.new_password).await?;
    let change = AccountChange::SetPassword(login.user.clone(), new);
    apply(&call, vec![AccountChange::CheckLogin(login.clone()), change]).await
}

pub(super) fn own_login(call: &Call) -> ApiResult<&AccountLogin> {
    match &call.caller.credential {
        Credential::Account(login) => Ok(login),
        _ => Err(ApiError::forbidden(
            "this is only for a user of the cluster who has logged in with a password",
        )),
    }
}

/// Checks the password at `pointer` in the body.
pub(super) async fn confirm_password(
    call: &Call,
    login: &AccountLogin,
    pointer: &str,
    password: &str,
) -> ApiResult<()> {
    let access = &call.gateway.access;
    access.count_change(&call.caller)?;
    match access.confirm_password(login, password, call.client_address).await {
        Err(error) if error.code == "unauthorized" => {
            Err(ApiError::invalid(pointer, "it is wrong"))
        }
        result => result,
    }
}

async fn hash(call: &Call, pointer: &str, password: String) -> ApiResult<PasswordHash> {
    check_password(pointer, &password)?;
    call.gateway.access.run_hash(move || crate::hash_password(&password)).await
}

/// A token sees and revokes only itself, because the others may be outside of its scope.
fn may_manage(call: &Call, token: &Token) -> bool {
    match &call.caller.credential {
        _ if call.caller.rights.has(Right::Write) => true,
        Credential::Account(login) => token.user == login.user,
        Credential::Token(id) => token.id == *id,
        _ => false,
    }
}

pub(crate) async fn list_tokens(call: Call) -> ApiResult<JsonList<api::Token>> {
    let accounts = call.accounts().await?;
    let tokens = accounts.tokens.iter().filter(|token| may_manage(&call, token));
    Ok(Json::list(&call, tokens.map(to_token)))
}

pub(crate) async fn create_token(
    call: Call,
    new: api::NewToken,
) -> ApiResult<Json<api::IssuedToken>> {
    let requested = parse_optional("/user", new.user)?;
    let mut changes = Vec::new();
    let user = match call.caller.credential.clone() {
        Credential::Account(login) if requested.as_ref().is_none_or(|user| *user == login.user) => {
            changes.push(AccountChange::CheckLogin(login.clone()));
            login.user
        }
        _ if call.caller.rights.has(Right::Write) => {
            let own = call.caller.name.parse().ok().filter(|_| call.caller.is_account());
            let missing = || ApiError::invalid("/user", "name a user of the cluster");
            requested.or(own).ok_or_else(missing)?
        }
        // Otherwise a token could extend its own life.
        _ => {
            let text =
                "only its user, logged in with a password of the cluster, can create a token";
            return Err(audit_denial(&call, ApiError::forbidden(text)).await);
        }
    };
    let request = TokenRequest {
        user,
        description: new.description,
        right: to_right(new.right),
        project: parse_optional("/project", new.project)?,
        valid_days: new.valid_days.unwrap_or(TOKEN_DAYS_DEFAULT),
        parent: match call.caller.credential {
            Credential::Token(id) => Some(id),
            _ => None,
        },
    };
    let NewToken { id, secret, change } = NewToken::generate(request);
    changes.push(change);
    if send(&call, changes).await? == AccountsOutcome::Repeated {
        let text = "this request has created a token before, and its secret is shown only once; \
                    revoke that token, and use a new idempotency key";
        return Err(ApiError::new(StatusCode::CONFLICT, "already_exists", text));
    }
    let token = find_token(&call, id).await?;
    Ok(Json::new(&call, &api::IssuedToken { token, secret }))
}

pub(crate) async fn show_token(call: Call) -> ApiResult<Json<api::Token>> {
    Ok(Json::new(&call, &find_token(&call, call.parameter("token_id")?).await?))
}

pub(crate) async fn revoke_token(call: Call) -> ApiResult<Accepted> {
    let token = find_token(&call, call.parameter("token_id")?).await?;
    apply(&call, vec![AccountChange::RevokeToken(token.id)]).await
}

async fn find_token(call: &Call, id: Uuid) -> ApiResult<api::Token> {
    let accounts = call.accounts().await?;
    let token = accounts.tokens.iter().find(|token| token.id == id && may_manage(call, token));
    token.map(to_token).ok_or_else(|| ApiError::not_found(format!("there is no token {id}")))
}

fn to_token(token: &Token) -> api::Token {
    api::Token {
        id: token.id,
        user: token.user.to_string(),
        description: token.description.clone(),
        right: views::right(token.right),
        project: token.project.clone().map(String::from),
        parent: token.parent,
        created: views::time(token.created),
        expires: views::time(token.expires),
    }
}

fn to_right(right: api::Right) -> Right {
    match right {
        api::Right::List => Right::List,
        api::Right::Read => Right::Read,
        api::Right::Operate => Right::Operate,
        api::Right::Manage => Right::Manage,
        api::Right::Write => Right::Write,
    }
}
