//! Tests of the typed request for instances.

use gantry_model::config::Instance;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::FaultCode;
use gantry_model::messages::GetInstances;

use super::fixture::Fixture;
use crate::query::get_instances;
use crate::state::tests::sample::{instance, instance_name};

fn fixture_with(instances: impl IntoIterator<Item = Instance>) -> Fixture {
    let mut fixture = Fixture::new();
    let add = |instance| ConfigDelta::InstanceAdd(Box::new(instance));
    fixture.log.apply_config(instances.into_iter().map(add).collect());
    fixture
}

fn request(names: &[&str]) -> GetInstances {
    GetInstances { names: names.iter().map(ToString::to_string).collect(), from: None, at: None }
}

#[test]
fn the_pages_together_have_each_instance_once() {
    let fixture = fixture_with((1..=150).map(instance));
    let mut request = request(&[]);
    let mut names = Vec::new();
    loop {
        let page = get_instances(&fixture.log.state, &fixture.observed, &request).expect("a page");
        names.extend(page.instances.into_iter().map(|instance| instance.name));
        let Some(rest) = page.rest else { break };
        request.from = Some(rest);
    }
    assert_eq!(names, Vec::from_iter((1..=150).map(instance_name)));
}

#[test]
fn private_parameters_are_left_out() {
    let osparams_private = [("password".to_owned(), "swordfish".to_owned())].into_iter().collect();
    let fixture = fixture_with([Instance { osparams_private, ..instance(1) }]);
    let page = get_instances(&fixture.log.state, &fixture.observed, &request(&["web1"]));
    let text = serde_json::to_string(&page.expect("a page")).expect("JSON");
    assert!(text.contains("web1") && !text.contains("swordfish"), "{text}");
}

#[test]
fn an_unknown_name_is_an_error() {
    let fixture = fixture_with([instance(1)]);
    let page = get_instances(&fixture.log.state, &fixture.observed, &request(&["db1"]));
    assert_eq!(page.map_err(|fault| fault.code), Err(FaultCode::UnknownEntity));
}
