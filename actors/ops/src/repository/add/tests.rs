//! Tests of a repository's schedule and time zone.

use gantry_model::config::backups::{Repository, RepositoryChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::opcodes::OpCode;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use crate::fixture::{Fixture, NOW};
use crate::samples::backups::with_repository;
use crate::samples::model::op;

const HOUR_US: u64 = 3_600_000_000;

fn modify(mut fields: Value) -> OpCode {
    fields["name"] = json!("main");
    op("REPOSITORY_SET", fields)
}

fn repository(fixture: &Fixture) -> &Repository {
    fixture.state.repositories.values().next().expect("added")
}

#[test]
fn a_wrong_schedule_or_time_zone_is_refused_at_submission() {
    for (fields, start) in [
        (json!({ "schedule": "0 30 2 * * *" }), "schedule "),
        (json!({ "schedule": "0 0 30 2 *" }), "schedule "),
        (json!({ "time_zone": "Mars/Olympus" }), "time zone "),
    ] {
        let fault = crate::check_arguments(&modify(fields)).expect_err("refused");
        assert_eq!(fault.code, FaultCode::WrongInput);
        assert!(fault.message.starts_with(start), "{}", fault.message);
    }
}

#[test]
fn the_schedule_and_the_time_zone_change_independently() {
    let mut fixture = with_repository(Fixture::new());
    let next_round = |fixture: &Fixture| repository(fixture).next_round(NOW).expect("known");
    fixture.run(modify(json!({ "schedule": "0 5 * * *" })));
    assert_eq!(next_round(&fixture), Some(Timestamp(5 * HOUR_US)));
    fixture.run(modify(json!({ "time_zone": "Europe/Berlin" })));
    assert_eq!(next_round(&fixture), Some(Timestamp(4 * HOUR_US)));
    fixture.run(modify(json!({ "schedule": "07:00" })));
    assert_eq!(next_round(&fixture), Some(Timestamp(6 * HOUR_US)));
    fixture.run(modify(json!({ "schedule": "none" })));
    assert_eq!(next_round(&fixture), None);
}

#[test]
fn times_before_a_new_schedule_or_time_zone_count_as_done() {
    for (fields, done_until) in [
        (json!({ "schedule": "@hourly" }), NOW),
        (json!({ "time_zone": "Europe/Berlin" }), NOW),
        (json!({ "keep_last": 3 }), Timestamp(0)),
    ] {
        let mut fixture = with_repository(Fixture::new());
        fixture.run(modify(fields));
        assert_eq!(repository(&fixture).done_until, done_until);
    }
}

#[test]
fn verify_reports_a_time_zone_that_this_version_does_not_know() {
    let mut fixture = with_repository(Fixture::new());
    fixture.change_cluster(|cluster| cluster.candidate_pool_size = 1);
    let verify = op("CLUSTER_VERIFY_CONFIG", json!({}));
    assert_eq!(fixture.run(verify.clone()), json!(true));
    let time_zone = serde_json::from_value(json!("Mars/Olympus")).expect("any text");
    let changed = Repository { time_zone, ..repository(&fixture).clone() };
    let set = RepositoryChange::Set(Box::new(changed));
    fixture.apply_config(&[ConfigDelta::Repository(set)]).expect("applied without a lookup");
    assert_eq!(fixture.run(verify), json!(false));
}
