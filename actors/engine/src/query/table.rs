//! Query execution: computes one page of a table from the columns of its resource.

use std::cell::RefCell;
use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ClusterInfo, Fields};
use gantry_model::query::{
    Cell, FieldDef, Filter, FilterValue, QUERY_FIELDS_MAX, QUERY_NAMES_MAX, Resource, Table,
    TableCursor,
};

use super::column::{Column, Columns, LiveData, Names};
use super::filter::{CompiledFilter, FilterField};
use super::instances_by_node::InstancesByNode;
use super::page::{Page, Row, Rows};
use super::{cluster, group, instance, job, job_filter, lock, network, node};
use crate::observed::ObservedState;
use crate::state::ClusterState;

/// The parameters of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryParams<'a> {
    pub resource: Resource,
    /// The requested columns. An empty list selects all columns.
    pub fields: &'a [String],
    pub names: Names<'a>,
    /// Restricts the rows. If `names` is empty and the filter only selects by name, each of those
    /// names must exist, as in Ganeti.
    pub filter: Option<&'a Filter>,
    /// The start of the page, or `None` for the first page.
    pub from: Option<&'a TableCursor>,
}

/// Returns the definitions of the named fields of a resource, or of all its fields, sorted, if
/// `names` is empty.
///
/// # Errors
/// `WrongInput` if there are more than `QUERY_FIELDS_MAX` names.
pub fn field_definitions(resource: Resource, names: &[String]) -> Result<Fields, Fault> {
    check_count("fields", names.len(), QUERY_FIELDS_MAX)?;
    Ok(match resource {
        Resource::Instance => instance::COLUMNS.defs(names),
        Resource::Node => node::COLUMNS.defs(names),
        Resource::Group => group::COLUMNS.defs(names),
        Resource::Network => network::COLUMNS.defs(names),
        Resource::Filter => job_filter::COLUMNS.defs(names),
        Resource::Job => {
            let mut defs = job::COLUMNS.defs(names);
            defs.fields
                .retain(|def| !names.is_empty() || !job::UNLISTED.contains(&def.name.as_str()));
            defs
        }
        Resource::Lock => lock::COLUMNS.defs(names),
        Resource::Cluster => cluster::COLUMNS.defs(names),
    })
}

/// Runs a query on the configuration alone. Live values are missing from the result.
///
/// # Errors
/// The same as for [`execute_query`].
pub fn query_config(
    state: &ClusterState,
    cluster: Option<&ClusterInfo>,
    resource: Resource,
    fields: &[String],
    names: Names<'_>,
) -> Result<Table, Fault> {
    let observed = &ObservedState::historical();
    let jobs = &BTreeMap::new();
    let by_node = &InstancesByNode::default();
    let live =
        LiveData { observed, jobs, archived: &[], locks: &[], cluster, instances_by_node: by_node };
    execute_query(state, live, QueryParams { resource, fields, names, filter: None, from: None })
}

/// Rejects an oversized request before any work is done.
fn check_count(what: &str, n_requested: usize, n_max: usize) -> Result<(), Fault> {
    if n_requested <= n_max {
        return Ok(());
    }
    let text = format!("{n_requested} {what} were requested at once; the limit is {n_max}");
    Err(Fault::new(FaultCode::WrongInput, text))
}

/// Runs a query and returns one page of the result.
///
/// # Errors
/// `UnknownEntity` or `ResourceNotUnique` if a requested name is unknown or ambiguous. `WrongInput`
/// if the filter cannot be applied, or if the request or a single row exceeds its limits.
pub fn execute_query(
    state: &ClusterState,
    live: LiveData<'_>,
    query: QueryParams<'_>,
) -> Result<Table, Fault> {
    check_count("names", query.names.len(), QUERY_NAMES_MAX)?;
    check_count("fields", query.fields.len(), QUERY_FIELDS_MAX)?;
    let by_name = query.names_from_filter();
    let names = by_name.as_deref().unwrap_or(query.names);
    match query.resource {
        Resource::Instance => {
            let rows = instance::rows(state, names, query.from);
            fill_page(state, live, &instance::COLUMNS, query, rows)
        }
        Resource::Node => {
            fill_page(state, live, &node::COLUMNS, query, node::rows(state, names, query.from))
        }
        Resource::Group => {
            fill_page(state, live, &group::COLUMNS, query, group::rows(state, names, query.from))
        }
        Resource::Network => fill_page(
            state,
            live,
            &network::COLUMNS,
            query,
            network::rows(state, names, query.from),
        ),
        Resource::Filter => {
            let rows = job_filter::rows(state, names, query.from);
            fill_page(state, live, &job_filter::COLUMNS, query, rows)
        }
        Resource::Job => {
            let rows = job::rows(state, live.archived, names, query.from);
            fill_page(state, live, &job::COLUMNS, query, rows)
        }
        Resource::Lock => fill_page(
            state,
            live,
            &lock::COLUMNS,
            query,
            lock::rows(state, live.locks, names, query.from),
        ),
        Resource::Cluster => {
            let rows = cluster::rows(live.cluster, names, query.from);
            fill_page(state, live, &cluster::COLUMNS, query, rows)
        }
    }
}

/// Returns the name of the column that identifies a row.
fn key_column(resource: Resource) -> &'static str {
    match resource {
        Resource::Instance
        | Resource::Node
        | Resource::Group
        | Resource::Network
        | Resource::Lock
        | Resource::Cluster => "name",
        Resource::Filter => "uuid",
        Resource::Job => "id",
    }
}

/// The cost of looking up a row by name, in values. A name may be a prefix of many names.
const NAME_LOOKUP_COST: usize = 20;

impl QueryParams<'_> {
    /// Estimates how many values the query has to compute, as a measure of its run time.
    #[must_use]
    pub fn estimated_cost(&self, state: &ClusterState) -> usize {
        let n_instances = state.instances.len();
        let (n_objects, n_columns, overhead) = match self.resource {
            Resource::Instance => (n_instances, instance::COLUMNS.iter().count(), 0),
            // The index of instances by node is built once.
            Resource::Node => (state.nodes.len(), node::COLUMNS.iter().count(), n_instances),
            Resource::Group => (state.groups.len(), group::COLUMNS.iter().count(), n_instances),
            Resource::Network => {
                // Each network may have a map of thousands of addresses, and scans all instances.
                let overhead = state.networks.len() * (network::MAP_COST + n_instances);
                (state.networks.len(), network::COLUMNS.iter().count(), overhead)
            }
            Resource::Filter => (state.filters.len(), job_filter::COLUMNS.iter().count(), 0),
            Resource::Job => (state.jobs.len(), job::COLUMNS.iter().count(), 0),
            Resource::Lock => (state.nodes.len() + n_instances, lock::COLUMNS.iter().count(), 0),
            Resource::Cluster => (1, cluster::COLUMNS.iter().count(), 0),
        };
        let n_rows = if self.names.is_empty() { n_objects } else { self.names.len() };
        let n_shown = if self.fields.is_empty() { n_columns } else { self.fields.len() };
        let per_row = n_shown + self.filter.map_or(0, Filter::n_conditions);
        n_rows * per_row + self.names.len() * NAME_LOOKUP_COST + overhead
    }

    /// Returns the names that the filter selects, if it only selects by name and `names` is empty.
    #[must_use]
    pub fn names_from_filter(&self) -> Option<Vec<String>> {
        let resource = self.resource;
        let filter = self.filter.filter(|_| self.names.is_empty())?;
        let values =
            filter.requested_values(key_column(resource)).filter(|values| !values.is_empty())?;
        // A value of another type is not a name. The filter's type check rejects it later.
        let name = |value: &FilterValue| match (resource, value) {
            (Resource::Job, FilterValue::Number(id)) => Some(id.to_string()),
            (Resource::Job, _) => None,
            (_, FilterValue::Text(name)) => Some(name.clone()),
            _ => None,
        };
        values.into_iter().map(name).collect()
    }
}

fn fill_page<T>(
    state: &ClusterState,
    live: LiveData<'_>,
    columns: &Columns<T>,
    query: QueryParams<'_>,
    mut rows: Rows<'_, T>,
) -> Result<Table, Fault> {
    let shown: Vec<(FieldDef, Option<&Column<T>>)> = if query.fields.is_empty() {
        columns.iter().map(|column| (column.def(), Some(column))).collect()
    } else {
        query.fields.iter().map(|field| columns.find(field)).collect()
    };
    let unknown_fields = shown
        .iter()
        .filter(|(_, column)| column.is_none())
        .map(|(def, _)| def.name.clone())
        .collect();
    let find = |name: &str| {
        let column = columns.find(name).1?;
        Some(FilterField { column, kind: column.kind, compare: column.compare })
    };
    let filter = query.filter.map(|filter| CompiledFilter::new(filter, &find)).transpose()?;
    let key = key_column(query.resource);
    let cell = |row: &Row<'_, T>, column: &Column<T>| match row {
        Row::Found(object) => (column.fill)(state, live, object),
        Row::Missing { key: value } if column.name == key => value.clone(),
        Row::Missing { .. } | Row::Duplicate => Cell::Unavailable,
    };
    let page = RefCell::new(Page::default());
    let mut filled = Vec::new();
    let mut rest = None;
    let mut n_seen = 0;
    let mut last = None;
    while let Some(row) = rows.iter.next() {
        if page.borrow().is_full() || rows.is_at_name_limit(n_seen) {
            rest = rows.next_position(n_seen, last);
            break;
        }
        let row = row?;
        n_seen += 1;
        match &row {
            Row::Found(object) => last = Some(*object),
            Row::Missing { .. } => {}
            Row::Duplicate => continue,
        }
        let is_match = match &filter {
            Some(filter) => {
                filter.matches(&|column| page.borrow_mut().count_filter_cell(cell(&row, column)))?
            }
            None => true,
        };
        if is_match {
            let cells = shown.iter().map(|(_, column)| match column {
                Some(column) => cell(&row, column),
                None => Cell::Unknown,
            });
            filled.push(page.borrow_mut().add_row(cells)?);
        }
    }
    let fields = shown.into_iter().map(|(def, _)| def).collect();
    Ok(Table { fields, rows: filled, unknown_fields, caveat: None, rest })
}
