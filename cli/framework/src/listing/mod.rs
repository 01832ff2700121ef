//! The shared implementation of all `list` and `list-fields` commands.

pub mod columns;
pub mod rows;
pub mod vocabulary;

use gantry_model::messages::{Fields, QueryTable};
use gantry_model::query::{Cell, FieldDef, FieldKind, Filter, Resource, Table};
use serde_json::{Value, json};

use crate::context::Context;
use crate::dialect::Dialect;
use crate::error::text::elide_long_words;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::options::{FieldsArgs, HeaderArgs, ListArgs, UnitsArgs};
use crate::output::cells::{ListStyle, format_query_table, format_record};
use crate::output::json::table_document;
use crate::output::table::format_plain_table;
use crate::output::table::{Column, format_table};
use crate::parse::filter::RowSelection;
use crate::spelling::find_nearest;

/// The rows, columns and format of a list.
#[derive(Clone, Debug)]
pub struct Listing<'a> {
    pub resource: Resource,
    /// The rows that the command-line arguments select.
    pub selection: RowSelection,
    /// A further filter on those rows, from options such as `--running`.
    pub extra_filter: Option<Filter>,
    /// Whether to include archived jobs.
    pub archived: bool,
    /// The columns to show without `--output`.
    pub default_fields: &'a [&'a str],
    pub args: &'a ListArgs,
    pub units: UnitsArgs,
}

impl<'a> Listing<'a> {
    /// A list of the selected rows, without archived jobs and with the default units.
    #[must_use]
    pub fn new(
        resource: Resource,
        selection: RowSelection,
        default_fields: &'a [&'a str],
        args: &'a ListArgs,
    ) -> Self {
        let units = UnitsArgs::default();
        Self {
            resource,
            selection,
            extra_filter: None,
            archived: false,
            default_fields,
            args,
            units,
        }
    }
}

/// Queries a table and prints it.
///
/// # Errors
/// [`Failure::Client`] if a name is unknown or the filter is invalid. [`Failure::UnknownFields`]
/// if a field is unknown, after the table has been printed.
pub async fn list(ctx: &mut Context<'_>, listing: Listing<'_>) -> Result<(), CommandError> {
    let Listing { resource, selection, extra_filter, archived, default_fields, args, units } =
        listing;
    let (names, mut filter) = match (selection, extra_filter) {
        (RowSelection::Names(names), extra) => (names, extra),
        (RowSelection::Filter(filter), None) => (Vec::new(), Some(filter)),
        (RowSelection::Filter(filter), Some(extra)) => {
            (Vec::new(), Some(Filter::All(vec![filter, extra])))
        }
    };
    ctx.record_typed_names(resource, &names);
    let is_plain = ctx.dialect == Dialect::Gantry;
    let plain_defaults = vocabulary::default_fields(resource).filter(|_| is_plain);
    let mut fields = args.fields(plain_defaults.unwrap_or(default_fields));
    if archived && !fields.is_empty() && !fields.iter().any(|field| field == ARCHIVED_FIELD) {
        fields.push(ARCHIVED_FIELD.to_owned());
    }
    let column_specs = &fields;
    let asked = columns::query_fields(&fields);
    let mut fields = asked.clone();
    if is_plain {
        fields = asked.iter().map(|field| vocabulary::to_ganeti_field(resource, field)).collect();
        filter.iter_mut().try_for_each(|filter| vocabulary::to_ganeti_filter(resource, filter))?;
    }
    let query = QueryTable { resource, fields, names, archived, filter, from: None, at: None };
    let mut table = ctx.client().await?.query_table(&query).await?;
    if is_plain {
        vocabulary::to_plain_table(resource, &asked, &mut table);
    }
    columns::apply_specs(&mut table, column_specs);
    let style = ListStyle { resource: Some(resource), ..args.style(units, ctx) };
    show(ctx, &table, &style)
}

/// As in Ganeti, this column is added when archived jobs are included, to tell them apart.
const ARCHIVED_FIELD: &str = "archived";

/// Prints a table and warns about unknown fields.
///
/// # Errors
/// [`Failure::UnknownFields`] if the table has unknown fields.
pub fn show(ctx: &mut Context<'_>, table: &Table, style: &ListStyle) -> Result<(), CommandError> {
    warn_unknown(ctx, &table.unknown_fields)?;
    if let Some(caveat) = &table.caveat {
        ctx.warn(&format!("Note: {caveat}."))?;
    }
    if let Some(name) = ctx.shown_row.take() {
        return show_row(ctx, table, style, &name);
    }
    if ctx.json() {
        ctx.set_document(table_document(table));
    } else {
        // Write all lines at once. With thousands of rows, one write per line would dominate the
        // run time.
        let mut lines = format_query_table(table, style);
        lines.push(String::new());
        ctx.print(&lines.join("\n"))?;
    }
    fail_on_unknown(table.unknown_fields.clone())
}

/// Prints the row that has `name` in its first column.
fn show_row(
    ctx: &mut Context<'_>,
    table: &Table,
    style: &ListStyle,
    name: &str,
) -> Result<(), CommandError> {
    let names = table.rows.iter().map(|row| match row.first() {
        Some(Cell::Value(Value::String(name))) => name.as_str(),
        _ => "",
    });
    let names: Vec<&str> = names.collect();
    let Some((row, _)) = table.rows.iter().zip(&names).find(|(_, other)| **other == name) else {
        let kind = table.fields.first().map(|field| field.title.to_lowercase());
        let error =
            CommandError::argument(format!("there is no {} {name}", kind.unwrap_or_default()));
        let hints = find_nearest(name, &names).map(|near| format!("did you mean '{near}'?"));
        return Err(CommandError { hints: hints.into_iter().collect(), ..error });
    };
    if ctx.json() {
        ctx.set_document(table_document(&Table { rows: vec![row.clone()], ..table.clone() }));
        return Ok(());
    }
    format_record(&table.fields, row, style).iter().try_for_each(|line| ctx.print_line(line))
}

/// Lists the named fields of a resource, or all fields if none is named.
///
/// # Errors
/// [`Failure::UnknownFields`] if a field is unknown, after the list has been printed.
pub async fn list_fields(
    ctx: &mut Context<'_>,
    resource: Resource,
    fields_args: &FieldsArgs,
) -> Result<(), CommandError> {
    ctx.record_typed_names(resource, &[]);
    let mut answer = ctx.client().await?.query_fields(resource, &fields_args.fields).await?;
    if ctx.dialect == Dialect::Gantry {
        for (plain, ganeti) in vocabulary::field_aliases(resource).iter().rev() {
            if let Some(field) = answer.fields.iter().find(|field| field.name == *ganeti).cloned() {
                answer.fields.insert(0, FieldDef { name: (*plain).to_owned(), ..field });
            }
        }
    }
    show_fields(ctx, answer, &fields_args.headers)
}

/// Prints the definitions of fields.
///
/// # Errors
/// As for [`list_fields`].
pub fn show_fields(
    ctx: &mut Context<'_>,
    answer: Fields,
    args: &HeaderArgs,
) -> Result<(), CommandError> {
    warn_unknown(ctx, &answer.unknown_fields)?;
    let kind = |field: &FieldDef| {
        if answer.unknown_fields.contains(&field.name) { "Unknown" } else { kind_name(field.kind) }
    };
    if ctx.json() {
        let fields = answer.fields.iter().map(|field| {
            json!({"name": field.name, "kind": kind(field), "title": field.title, "doc": field.doc})
        });
        let fields = fields.collect();
        ctx.set_document(Value::Array(fields));
    } else {
        let (headers, separator) = (!args.no_headers, args.separator.as_deref());
        let lines = if ctx.dialect == Dialect::Gantry {
            let row = |field: &FieldDef| vec![field.name.clone(), field.doc.clone()];
            let rows: Vec<_> = answer.fields.iter().map(row).collect();
            format_plain_table(
                &["Name", "Description"].map(Column::left),
                &rows,
                headers,
                separator,
            )
        } else {
            let row = |field: &FieldDef| {
                let kind = kind(field).to_owned();
                vec![field.name.clone(), kind, field.title.clone(), field.doc.clone()]
            };
            let rows: Vec<_> = answer.fields.iter().map(row).collect();
            let columns = ["Name", "Type", "Title", "Description"].map(Column::left);
            format_table(&columns, &rows, headers, separator)
        };
        lines.iter().try_for_each(|line| ctx.print_line(line))?;
    }
    fail_on_unknown(answer.unknown_fields)
}

/// Ganeti's name for a field type.
fn kind_name(kind: FieldKind) -> &'static str {
    match kind {
        FieldKind::Text => "Text",
        FieldKind::Number => "Number",
        FieldKind::Float => "Floating-point number",
        FieldKind::Unit => "Storage size",
        FieldKind::Bool => "Boolean",
        FieldKind::Timestamp => "Timestamp",
        FieldKind::Other => "Custom",
    }
}

fn warn_unknown(ctx: &mut Context<'_>, unknown: &[String]) -> Result<(), CommandError> {
    if unknown.is_empty() {
        return Ok(());
    }
    // Ganeti's message, except that an empty name is quoted to make it visible.
    let visible = |name: &String| if name.is_empty() { "''".into() } else { name.clone() };
    let names: Vec<String> = unknown.iter().map(visible).collect();
    let names = elide_long_words(&names.join(", "));
    ctx.warn(&format!("Warning: Queried for unknown fields {names}"))
}

fn fail_on_unknown(unknown: Vec<String>) -> Result<(), CommandError> {
    if unknown.is_empty() {
        Ok(())
    } else {
        let error = Failure::UnknownFields(unknown);
        Err(CommandError::new(CommandErrorKind::UnknownField, error))
    }
}
