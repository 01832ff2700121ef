//! Tests of pagination and of oversized queries.

use gantry_model::config::Instance;
use gantry_model::errors::FaultCode;
use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::query::{Cell, QUERY_FIELDS_MAX, QUERY_NAMES_MAX, Resource, Table, TableCursor};
use serde_json::json;
use uuid::Uuid;

use super::super::{NAMED_ROWS_MAX, QueryParams};
use super::fixture::Fixture;
use crate::state::tests::sample::instance;

fn numbered_instance(number: u128) -> Instance {
    let name = InstanceName::new(&format!("web{number}")).expect("a name");
    Instance { uuid: InstanceUuid(Uuid::from_u128(number)), name, ..instance(1) }
}

fn with_instances(n_instances: u128) -> Fixture {
    let mut fixture = Fixture::new();
    for number in 0..n_instances {
        add(&mut fixture, number);
    }
    fixture
}

fn add(fixture: &mut Fixture, number: u128) {
    let instance = numbered_instance(number);
    fixture.log.state.instance_names.insert(instance.name.clone(), instance.uuid);
    fixture.log.state.instances.insert(instance.uuid, instance.into());
}

/// Fetches the page that starts at `from`.
fn fetch_page(
    fixture: &Fixture,
    fields: &[String],
    names: &[String],
    from: Option<&TableCursor>,
) -> Table {
    let query = QueryParams { resource: Resource::Instance, fields, names, filter: None, from };
    fixture.run_query(query).expect("a page")
}

/// Fetches all pages, as a client does.
fn fetch_all_pages(fixture: &Fixture, fields: &[String], names: &[String]) -> Vec<Table> {
    let mut pages = vec![fetch_page(fixture, fields, names, None)];
    while let Some(from) = pages.last().and_then(|last| last.rest.clone()) {
        pages.push(fetch_page(fixture, fields, names, Some(&from)));
    }
    pages
}

fn name() -> Vec<String> {
    vec!["name".to_owned()]
}

#[test]
fn a_large_table_is_split_into_pages_within_the_wire_limits() {
    const INSTANCES: usize = 3_000;
    let fixture = with_instances(INSTANCES as u128);
    let pages = fetch_all_pages(&fixture, &[], &[]);
    assert!(pages.len() > 1, "too few instances to fill a page");
    for page in &pages {
        let bytes = gantry_wire::encode(page).expect("it fits a frame");
        assert_eq!(gantry_wire::decode::<Table>(&bytes).expect("within all limits"), *page);
    }
    let column = pages[0].fields.iter().position(|field| field.name == "name").expect("there");
    let names = pages.iter().flat_map(|page| &page.rows).map(|row| row[column].clone());
    let expected = (0..INSTANCES).map(|number| Cell::Value(json!(format!("web{number}"))));
    assert!(names.eq(expected), "each once and in order");
}

#[test]
fn changes_between_pages_do_not_shift_other_rows() {
    let mut fixture = with_instances(10);
    let after = |number: u128| Some(TableCursor::After(format!("web{number}")));
    fixture.log.state.instances.remove(&numbered_instance(4).uuid);
    add(&mut fixture, 11);
    let rest = fetch_page(&fixture, &name(), &[], after(4).as_ref());
    let names: Vec<_> = rest.rows.into_iter().flatten().collect();
    let expected = ["web5", "web6", "web7", "web8", "web9", "web11"];
    assert_eq!(names, expected.map(|name| Cell::Value(json!(name))));
}

// covers: C208
#[test]
fn repeated_names_repeat_instance_rows_but_not_job_rows() {
    let mut fixture = with_instances(2);
    let names = vec!["web1".to_owned(); 2 * NAMED_ROWS_MAX + 1];
    let n_rows: Vec<usize> =
        fetch_all_pages(&fixture, &name(), &names).iter().map(|page| page.rows.len()).collect();
    assert_eq!(n_rows, [NAMED_ROWS_MAX, NAMED_ROWS_MAX, 1]);
    let job = fixture.log.submit(crate::state::tests::sample::new_job(1)).to_string();
    let jobs = fixture.table(Resource::Job, &["id"], &[&job, "99", &job, "99"]);
    assert_eq!(jobs.rows.len(), 2);
}

#[test]
fn oversized_queries_are_rejected() {
    let mut fixture = with_instances(0);
    let tagged = Instance { tags: vec!["tag".into(); 1_000], ..numbered_instance(0) };
    fixture.log.state.instance_names.insert(tagged.name.clone(), tagged.uuid);
    fixture.log.state.instances.insert(tagged.uuid, tagged.into());
    let run_query = |n_fields: usize, n_names: usize, field: &str| {
        let fields = vec![field.to_owned(); n_fields];
        let names = vec!["web0".into(); n_names];
        let resource = Resource::Instance;
        let filter = None;
        let query = QueryParams { resource, fields: &fields, names: &names, filter, from: None };
        fixture.run_query(query).map(|table| table.rows.len()).map_err(|fault| {
            assert_eq!(fault.code, FaultCode::WrongInput);
            fault.message
        })
    };
    assert_eq!(run_query(QUERY_FIELDS_MAX, 1, "name"), Ok(1));
    let message = run_query(QUERY_FIELDS_MAX + 1, 1, "name").expect_err("too many fields");
    assert_eq!(message, "1001 fields were requested at once; the limit is 1000");
    let message = run_query(1, QUERY_NAMES_MAX + 1, "name").expect_err("too many names");
    assert!(message.starts_with("50001 names"), "{message}");
    let message = run_query(QUERY_FIELDS_MAX, 1, "tags").expect_err("the row is too large");
    assert!(message.contains("ask for fewer fields"), "{message}");
}
