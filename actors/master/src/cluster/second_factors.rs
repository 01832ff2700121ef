//! Adds second factors and checks their codes. A stored secret never leaves the master.

use gantry_engine::state::{ClusterState, Command};
use gantry_model::accounts::{
    AccountChange, AccountLogin, LoginCode, N_RECOVERY_CODES, SecondFactorChange, TimeStep,
    TotpCode, TotpSecret, UserName,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{AddSecondFactor, UseLoginCode};
use gantry_ops::projection::apply_action;
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use crate::context::MasterContext;
use crate::keys::data_key::{seal_text, unseal_text};

impl Handler<AddSecondFactor> for ClusterActor {
    fn handle(
        &mut self,
        message: AddSecondFactor,
        reply: Reply<Result<AccountLogin, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn_then(add(self.context.clone(), message), |_, added, _| reply.send(added));
    }
}

/// Returns the login that replaces the one in the message.
async fn add(context: MasterContext, message: AddSecondFactor) -> Result<AccountLogin, Fault> {
    let AddSecondFactor { login, factor, secret, code } = message;
    if factor.recovery_codes.len() != N_RECOVERY_CODES {
        let text = format!("a second factor needs {N_RECOVERY_CODES} recovery codes");
        return Err(Fault::new(FaultCode::WrongInput, text));
    }
    let Some(confirmed) = secret.find_step(&code, context.now()) else {
        let text = "the code is wrong; check the clocks of your device and of the master";
        return Err(Fault::new(FaultCode::WrongInput, text));
    };
    let secret = seal_text(&context, &secret.to_string()).await?;
    let next = AccountLogin {
        n_factor_changes: login.n_factor_changes.saturating_add(1),
        ..login.clone()
    };
    let change = SecondFactorChange::Add { login, factor, secret, confirmed };
    commit(&context, vec![ConfigDelta::SecondFactor(Box::new(change))]).await?;
    Ok(next)
}

impl Handler<UseLoginCode> for ClusterActor {
    fn handle(
        &mut self,
        message: UseLoginCode,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn_then(use_code(self.context.clone(), message), |_, used, _| reply.send(used));
    }
}

/// A wrong code is in the log before its sender learns that it is wrong.
async fn use_code(context: MasterContext, message: UseLoginCode) -> Result<(), Fault> {
    let UseLoginCode { login, code } = message;
    let user = login.user.clone();
    let change = match code {
        LoginCode::Recovery(hash) => SecondFactorChange::UseRecoveryCode(user, hash),
        LoginCode::Totp(code) => match find_step(&context, &user, &code).await? {
            Some(step) => SecondFactorChange::UseCode(user, step),
            None => SecondFactorChange::CountWrongCode(user),
        },
    };
    let is_wrong = matches!(change, SecondFactorChange::CountWrongCode(_));
    let check = ConfigDelta::Account(Box::new(AccountChange::CheckLogin(login)));
    commit(&context, vec![check, ConfigDelta::SecondFactor(Box::new(change))]).await?;
    if is_wrong { Err(Fault::new(FaultCode::Forbidden, "the code is wrong")) } else { Ok(()) }
}

async fn find_step(
    context: &MasterContext,
    user: &UserName,
    code: &TotpCode,
) -> Result<Option<TimeStep>, Fault> {
    let now = context.now();
    let sealed = context.verified_state()?.unlocked_authenticator(user, now)?.secret.clone();
    let secret = unseal_text(context, "the secret of the second factor", &sealed).await?;
    let secret = secret.parse::<TotpSecret>().map_err(|error| {
        Fault::from_error(FaultCode::InternalError, "read the stored secret", &error)
    })?;
    Ok(secret.find_step(code, now))
}

/// Tries the change on a copy first, so that someone who knows a password cannot fill the log with
/// refused entries.
async fn commit(context: &MasterContext, deltas: Vec<ConfigDelta>) -> Result<(), Fault> {
    let mut copy = ClusterState::clone(&*context.verified_state()?);
    apply_action(&mut copy, &StepAction::Config(deltas.clone()), context.now())?;
    context.commit_for_client(Command::Config { term: context.term, deltas }).await.map(drop)
}
