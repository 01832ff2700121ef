//! Column definitions, and the cells that they are filled with.

use std::collections::BTreeMap;

use gantry_model::ids::JobId;
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::LockRow;
use gantry_model::messages::{ClusterInfo, Fields};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Cell, FieldDef, FieldKind, nice_key};

use super::filter::CompareAs;
use super::instances_by_node::InstancesByNode;
use crate::observed::ObservedState;
use crate::state::ClusterState;

/// The data that queries need in addition to the replicated state.
#[derive(Clone, Copy, Debug)]
pub struct LiveData<'a> {
    /// What the nodes have reported.
    pub observed: &'a ObservedState,
    /// The in-memory status of waiting jobs, which differs from their status in the log.
    pub jobs: &'a BTreeMap<JobId, JobStatus>,
    /// Archived jobs, newest first, if the query needs them.
    pub archived: &'a [JobRecord],
    /// The lock table, for lock queries.
    pub locks: &'a [LockRow],
    /// The cluster information, for cluster queries.
    pub cluster: Option<&'a ClusterInfo>,
    /// Pass this in empty. The first column that needs it fills it.
    pub instances_by_node: &'a InstancesByNode,
}

/// The names or IDs of the requested rows. An empty list selects all rows.
pub type Names<'a> = &'a [String];

/// A column definition and the function that computes its cell for an object.
pub(super) struct Column<T> {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) kind: FieldKind,
    pub(super) doc: &'static str,
    pub(super) compare: CompareAs,
    pub(super) fill: fn(&ClusterState, LiveData<'_>, &T) -> Cell,
}

/// All columns of a resource, in several tables by subject.
pub(super) struct Columns<T: 'static> {
    pub(super) tables: &'static [&'static [Column<T>]],
    /// Pairs of an alias and the column that it stands for.
    pub(super) aliases: &'static [(&'static str, &'static str)],
}

impl<T> Columns<T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = &'static Column<T>> + use<T> {
        self.tables.iter().flat_map(|table| table.iter())
    }

    /// Looks up a field by name or alias. Returns its definition and, if it exists, its column.
    pub(super) fn find(&self, field: &str) -> (FieldDef, Option<&'static Column<T>>) {
        let alias = self.aliases.iter().find(|(alias, _)| *alias == field);
        let name = alias.map_or(field, |(_, name)| *name);
        match self.iter().find(|column| column.name == name) {
            Some(column) => (FieldDef { name: field.to_owned(), ..column.def() }, Some(column)),
            None => (FieldDef::unknown(field), None),
        }
    }

    /// Returns the definitions of the named fields, or of all fields and aliases sorted by name.
    pub(super) fn defs(&self, names: &[String]) -> Fields {
        if !names.is_empty() {
            let (fields, columns): (Vec<_>, Vec<_>) =
                names.iter().map(|name| self.find(name)).unzip();
            let unknown = names.iter().zip(columns).filter(|(_, column)| column.is_none());
            let unknown_fields = unknown.map(|(name, _)| name.clone()).collect();
            return Fields { fields, unknown_fields };
        }
        let aliases = self.aliases.iter().map(|(alias, _)| self.find(alias).0);
        let mut defs: Vec<FieldDef> = self.iter().map(Column::def).chain(aliases).collect();
        defs.sort_by_cached_key(|def| nice_key(&def.name));
        Fields { fields: defs, unknown_fields: Vec::new() }
    }
}

/// Defines a column. An optional prefix such as `Name:` selects the [`CompareAs`] for filters.
macro_rules! column {
    ($compare:ident: $name:expr, $title:expr, $kind:ident, $doc:expr, $fill:expr $(,)?) => {
        Column {
            name: $name,
            title: $title,
            kind: FieldKind::$kind,
            doc: $doc,
            compare: $crate::query::CompareAs::$compare,
            fill: $fill,
        }
    };
    ($name:expr, $title:expr, $kind:ident, $doc:expr, $fill:expr $(,)?) => {
        column!(Plain: $name, $title, $kind, $doc, $fill)
    };
}
pub(super) use column;

impl<T> Column<T> {
    pub(super) fn def(&self) -> FieldDef {
        FieldDef {
            name: self.name.to_owned(),
            title: self.title.to_owned(),
            kind: self.kind,
            doc: self.doc.to_owned(),
        }
    }
}

pub(super) fn text(value: impl Into<String>) -> Cell {
    Cell::Value(serde_json::Value::String(value.into()))
}

pub(super) fn number(value: impl Into<u64>) -> Cell {
    Cell::Value(serde_json::Value::from(value.into()))
}

pub(super) fn count(value: usize) -> Cell {
    Cell::Value(serde_json::Value::from(value))
}

/// Returns a list cell with the names in natural sort order.
pub(super) fn sorted_names<'a>(names: impl Iterator<Item = &'a str>) -> Cell {
    let mut names: Vec<&str> = names.collect();
    names.sort_by_cached_key(|name| nice_key(name));
    list(names)
}

pub(super) fn flag(value: bool) -> Cell {
    Cell::Value(serde_json::Value::Bool(value))
}

pub(super) fn list(values: impl IntoIterator<Item = impl Into<serde_json::Value>>) -> Cell {
    Cell::Value(serde_json::Value::Array(values.into_iter().map(Into::into).collect()))
}
