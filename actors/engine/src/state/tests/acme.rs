//! Tests of the orders for the certificate of the gateways.

use std::collections::BTreeSet;

use gantry_model::acme::{AcmeChange, AcmeCommand, AcmeSettings, OrderEvent};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;

use super::sample::Log;

fn change(change: AcmeChange) -> Vec<ConfigDelta> {
    vec![ConfigDelta::Acme(Box::new(change))]
}

fn enable(domain: &str) -> AcmeCommand {
    AcmeCommand::Enable(AcmeSettings {
        domains: BTreeSet::from([domain.parse().unwrap()]),
        directory: "https://ca.example/".parse().unwrap(),
        contact: None,
        ca_certificates: None,
    })
}

#[test]
fn the_outcome_of_an_order_is_refused_after_any_command() {
    for command in [enable("b.example"), AcmeCommand::Renew, AcmeCommand::Disable] {
        let mut log = Log::new();
        log.apply_config(change(AcmeChange::Command(enable("a.example"))));
        let event = OrderEvent::Failed { reason: String::new() };
        let outcome = change(AcmeChange::Order { began_at: log.state.revision, event });
        log.apply_config(outcome.clone());
        log.apply_config(change(AcmeChange::Command(command)));
        assert_eq!(log.assert_rejected(log.config_command(outcome)).code, FaultCode::WrongState);
    }
}
