//! Tables that a command builds itself instead of querying the master, such as node diagnostics.
//!
//! Each command defines a list of [`Column`]s. This module selects and formats them.

use gantry_model::query::{Cell, FieldDef, FieldKind, Table};

use crate::context::Context;
use crate::error::CommandError;
use crate::listing::show;
use crate::options::{ListArgs, UnitsArgs};
use crate::output::cells::{ListStyle, format_query_table};

/// A column definition. `cell` extracts the column's value from a row.
pub struct Column<T> {
    pub name: &'static str,
    pub title: &'static str,
    pub kind: FieldKind,
    pub cell: fn(&T) -> Cell,
}

/// Prints the rows with the columns that `--output` selects, or with all columns.
///
/// # Errors
/// `Failure::UnknownFields` if a column is unknown, after the table has been printed.
pub fn show_rows<T>(
    ctx: &mut Context<'_>,
    columns: &[Column<T>],
    rows: &[T],
    args: &ListArgs,
) -> Result<(), CommandError> {
    let all_fields: Vec<&str> = columns.iter().map(|column| column.name).collect();
    show_rows_with_defaults(ctx, columns, &all_fields, rows, args)
}

/// Like [`show_rows`], with sizes in the given units.
///
/// # Errors
/// As for [`show_rows`].
pub fn show_rows_with_units<T>(
    ctx: &mut Context<'_>,
    columns: &[Column<T>],
    rows: &[T],
    args: &ListArgs,
    units: UnitsArgs,
) -> Result<(), CommandError> {
    let all_fields: Vec<&str> = columns.iter().map(|column| column.name).collect();
    let style = args.style(units, ctx);
    show(ctx, &build_table(columns, rows, &args.fields(&all_fields)), &style)
}

/// Like [`show_rows`], but shows only `default_fields` unless `--output` is given.
///
/// # Errors
/// As for [`show_rows`].
pub fn show_rows_with_defaults<T>(
    ctx: &mut Context<'_>,
    columns: &[Column<T>],
    default_fields: &[&str],
    rows: &[T],
    args: &ListArgs,
) -> Result<(), CommandError> {
    show_rows_with_defaults_and_units(
        ctx,
        columns,
        default_fields,
        rows,
        args,
        UnitsArgs::default(),
    )
}

/// Like [`show_rows_with_defaults`], with sizes in the given units.
pub fn show_rows_with_defaults_and_units<T>(
    ctx: &mut Context<'_>,
    columns: &[Column<T>],
    default_fields: &[&str],
    rows: &[T],
    args: &ListArgs,
    units: UnitsArgs,
) -> Result<(), CommandError> {
    let fields = all_fields_if_empty(columns, args.fields(default_fields));
    let style = args.style(units, ctx);
    show(ctx, &build_table(columns, rows, &fields), &style)
}

/// Returns the lines of a table instead of printing them. Without `fields`, it has all columns.
#[must_use]
pub fn format_rows<T>(
    columns: &[Column<T>],
    fields: Vec<String>,
    rows: &[T],
    style: &ListStyle,
) -> Vec<String> {
    format_query_table(&build_table(columns, rows, &all_fields_if_empty(columns, fields)), style)
}

fn all_fields_if_empty<T>(columns: &[Column<T>], fields: Vec<String>) -> Vec<String> {
    if fields.is_empty() {
        return columns.iter().map(|column| column.name.to_owned()).collect();
    }
    fields
}

fn build_table<T>(columns: &[Column<T>], rows: &[T], fields: &[String]) -> Table {
    let selected: Vec<(&String, Option<&Column<T>>)> = fields
        .iter()
        .map(|field| (field, columns.iter().find(|column| column.name == field)))
        .collect();
    let field_def = |(name, column): &(&String, Option<&Column<T>>)| FieldDef {
        name: (*name).clone(),
        title: column.map_or_else(|| (*name).clone(), |column| column.title.to_owned()),
        kind: column.map_or(FieldKind::Text, |column| column.kind),
        doc: String::new(),
    };
    let cells = |row: &T| -> Vec<Cell> {
        let cell = |column: &Column<T>| (column.cell)(row);
        selected.iter().map(|(_, column)| column.map_or(Cell::Unknown, cell)).collect()
    };
    let unknown = selected.iter().filter(|(_, column)| column.is_none());
    Table {
        fields: selected.iter().map(field_def).collect(),
        rows: rows.iter().map(cells).collect(),
        caveat: None,
        unknown_fields: unknown.map(|(name, _)| (*name).clone()).collect(),
        rest: None,
    }
}

/// Defines a [`Column`] in one line.
#[macro_export]
macro_rules! column {
    ($name:literal, $title:literal, $kind:ident, $cell:expr) => {
        Column { name: $name, title: $title, kind: FieldKind::$kind, cell: $cell }
    };
}
pub use crate::column;
