//! Tests of pagination and of oversized queries.

use gantry_model::config::Instance;
use gantry_model::errors::FaultCode;
use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::query::{Cell, QUERY_FIELDS_MAX, QUERY_NAMES_MAX, Resource, Table, TablePlace};
use serde_json::json;
use uuid::Uuid;

use super::super::{Asked, NAMED_ROWS_MAX};
use super::view::View;
use crate::state::tests::sample::instance;

fn numbered(number: u128) -> Instance {
    let name = InstanceName::new(&format!("web{number}")).expect("a name");
    Instance { uuid: InstanceUuid(Uuid::from_u128(number)), name, ..instance(1) }
}

fn with_instances(n_instances: u128) -> View {
    let mut view = View::new();
    for number in 0..n_instances {
        add(&mut view, number);
    }
    view
}

fn add(view: &mut View, number: u128) {
    let instance = numbered(number);
    view.log.state.instance_names.insert(instance.name.clone(), instance.uuid);
    view.log.state.instances.insert(instance.uuid, instance.into());
}

/// Fetches the page that starts at `from`.
fn part(view: &View, fields: &[String], names: &[String], from: Option<&TablePlace>) -> Table {
    let asked = Asked { resource: Resource::Instance, fields, names, filter: None, from };
    view.answer(asked).expect("a part")
}

/// Fetches all pages, as a client does.
fn parts(view: &View, fields: &[String], names: &[String]) -> Vec<Table> {
    let mut parts = vec![part(view, fields, names, None)];
    while let Some(from) = parts.last().and_then(|last| last.rest.clone()) {
        parts.push(part(view, fields, names, Some(&from)));
    }
    parts
}

fn name() -> Vec<String> {
    vec!["name".to_owned()]
}

#[test]
fn all_fields_of_many_instances_come_in_parts_that_everybody_can_read() {
    const INSTANCES: usize = 3_000;
    let view = with_instances(INSTANCES as u128);
    let parts = parts(&view, &[], &[]);
    assert!(parts.len() > 1, "too few to see anything");
    for part in &parts {
        let bytes = gantry_wire::encode(part).expect("it fits a frame");
        assert_eq!(gantry_wire::decode::<Table>(&bytes).expect("within all limits"), *part);
    }
    let column = parts[0].fields.iter().position(|field| field.name == "name").expect("there");
    let names = parts.iter().flat_map(|part| &part.rows).map(|row| row[column].clone());
    let expected = (0..INSTANCES).map(|number| Cell::Value(json!(format!("web{number}"))));
    assert!(names.eq(expected), "each once and in order");
}

#[test]
fn what_comes_and_goes_between_two_parts_moves_no_other_row() {
    let mut view = with_instances(10);
    let after = |number: u128| Some(TablePlace::After(format!("web{number}")));
    view.log.state.instances.remove(&numbered(4).uuid);
    add(&mut view, 11);
    let rest = part(&view, &name(), &[], after(4).as_ref());
    let names: Vec<_> = rest.rows.into_iter().flatten().collect();
    let expected = ["web5", "web6", "web7", "web8", "web9", "web11"];
    assert_eq!(names, expected.map(|name| Cell::Value(json!(name))));
}

// covers: C208
#[test]
fn an_instance_has_a_row_for_each_time_it_is_named_and_a_job_one() {
    let mut view = with_instances(2);
    let names = vec!["web1".to_owned(); 2 * NAMED_ROWS_MAX + 1];
    let n_rows: Vec<usize> =
        parts(&view, &name(), &names).iter().map(|part| part.rows.len()).collect();
    assert_eq!(n_rows, [NAMED_ROWS_MAX, NAMED_ROWS_MAX, 1]);
    let job = view.log.submit(crate::state::tests::sample::new_job(1)).to_string();
    let jobs = view.table(Resource::Job, &["id"], &[&job, "99", &job, "99"]);
    assert_eq!(jobs.rows.len(), 2);
}

#[test]
fn what_no_honest_command_asks_is_refused_before_anything_is_looked_for() {
    let mut view = with_instances(0);
    let tagged = Instance { tags: vec!["tag".into(); 1_000], ..numbered(0) };
    view.log.state.instance_names.insert(tagged.name.clone(), tagged.uuid);
    view.log.state.instances.insert(tagged.uuid, tagged.into());
    let ask = |n_fields: usize, n_names: usize, field: &str| {
        let fields = vec![field.to_owned(); n_fields];
        let names = vec!["web0".into(); n_names];
        let resource = Resource::Instance;
        let filter = None;
        let asked = Asked { resource, fields: &fields, names: &names, filter, from: None };
        view.answer(asked).map(|table| table.rows.len()).map_err(|fault| {
            assert_eq!(fault.code, FaultCode::WrongInput);
            fault.message
        })
    };
    assert_eq!(ask(QUERY_FIELDS_MAX, 1, "name"), Ok(1));
    let refused = ask(QUERY_FIELDS_MAX + 1, 1, "name").expect_err("too many fields");
    assert_eq!(refused, "1001 fields were requested at once; the limit is 1000");
    let refused = ask(1, QUERY_NAMES_MAX + 1, "name").expect_err("too many names");
    assert!(refused.starts_with("50001 names"), "{refused}");
    let refused = ask(QUERY_FIELDS_MAX, 1, "tags").expect_err("no answer can have this");
    assert!(refused.contains("ask for fewer fields"), "{refused}");
}
