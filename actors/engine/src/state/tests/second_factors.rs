//! Tests of the rules for second factors that depend on time or on the order of entries.

use std::collections::BTreeSet;

use gantry_model::accounts::{
    AccountChange, PasswordHash, SecondFactor, SecondFactorChange, TimeStep, UserName,
};
use gantry_model::config::trust::SealedText;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::units::Millis;

use super::sample::Log;

fn ann() -> UserName {
    "ann".parse().unwrap()
}

fn account(change: AccountChange) -> Vec<ConfigDelta> {
    vec![ConfigDelta::Account(Box::new(change))]
}

fn factor(change: SecondFactorChange) -> Vec<ConfigDelta> {
    vec![ConfigDelta::SecondFactor(Box::new(change))]
}

fn set_password(text: &str) -> Vec<ConfigDelta> {
    account(AccountChange::SetPassword(ann(), PasswordHash(text.to_owned())))
}

fn use_code(step: u64) -> Vec<ConfigDelta> {
    factor(SecondFactorChange::UseCode(ann(), TimeStep(step)))
}

fn enrolled() -> Log {
    let mut log = Log::new();
    log.apply_config(account(AccountChange::AddUser(ann())));
    log.apply_config(set_password("first"));
    log.apply_config(factor(SecondFactorChange::Add {
        login: log.state.accounts.login_of(&ann()).unwrap(),
        factor: SecondFactor { recovery_codes: BTreeSet::new() },
        secret: SealedText::default(),
        confirmed: TimeStep(1),
    }));
    log
}

fn guess(log: &mut Log, n_guesses: usize) {
    for _ in 0..n_guesses {
        log.apply_config(factor(SecondFactorChange::CountWrongCode(ann())));
    }
}

#[test]
fn a_lockout_refuses_right_and_wrong_codes_alike_until_it_ends() {
    let mut log = enrolled();
    guess(&mut log, 5);
    log.now = log.now.plus(Millis(29_000));
    let wrong = log.config_command(factor(SecondFactorChange::CountWrongCode(ann())));
    assert_eq!(log.assert_rejected(wrong), log.assert_rejected(log.config_command(use_code(2))));
    log.now = log.now.plus(Millis(1_000));
    log.apply_config(use_code(2));
}

#[test]
fn a_login_and_a_new_password_each_forget_the_wrong_codes() {
    for reset in [use_code(2), set_password("second")] {
        let mut log = enrolled();
        guess(&mut log, 4);
        log.apply_config(reset);
        guess(&mut log, 4);
        log.apply_config(use_code(3));
    }
}

#[test]
fn a_code_that_is_older_than_a_used_one_is_refused() {
    let mut log = enrolled();
    log.apply_config(use_code(3));
    assert_eq!(log.assert_rejected(log.config_command(use_code(2))).code, FaultCode::Forbidden);
}

#[test]
fn a_login_does_not_make_the_gateways_read_the_accounts_again() {
    let mut log = enrolled();
    let before = log.state.accounts.revision;
    let check = account(AccountChange::CheckLogin(log.state.accounts.login_of(&ann()).unwrap()));
    log.apply_config([check, use_code(2)].concat());
    assert_eq!(log.state.accounts.revision, before);
}

#[test]
fn the_secret_is_removed_with_its_factor_and_with_its_user() {
    for removal in [AccountChange::RemoveSecondFactor(ann()), AccountChange::RemoveUser(ann())] {
        let mut log = enrolled();
        log.apply_config(account(removal));
        assert!(log.state.authenticators.is_empty());
    }
}
