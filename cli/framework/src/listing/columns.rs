//! List columns that the client computes.
//!
//! `FIELD=HEADING` renames a column, and `tag/KEY` shows the values of tags of the form
//! `KEY:VALUE`. The master is only asked for ordinary fields.

use gantry_model::query::{Cell, FieldKind, Table};
use serde_json::Value;

/// One entry of `--output`.
struct ColumnSpec<'a> {
    field: &'a str,
    heading: Option<&'a str>,
}

impl<'a> ColumnSpec<'a> {
    fn parse(text: &'a str) -> Self {
        let (field, heading) = text.split_once('=').unzip();
        Self { field: field.unwrap_or(text), heading }
    }

    fn tag_key(&self) -> Option<&'a str> {
        self.field.strip_prefix("tag/").filter(|key| !key.is_empty())
    }
}

/// Returns the field to query for each column.
pub fn query_fields(columns: &[String]) -> Vec<String> {
    let field =
        |column: ColumnSpec<'_>| column.tag_key().map_or(column.field, |_| "tags").to_owned();
    columns.iter().map(|text| field(ColumnSpec::parse(text))).collect()
}

/// Applies the headings and tag keys of `columns` to the query result.
pub fn apply_specs(table: &mut Table, columns: &[String]) {
    let columns = columns.iter().map(|text| ColumnSpec::parse(text));
    for (index, (column, field)) in columns.zip(&mut table.fields).enumerate() {
        if let Some(key) = column.tag_key() {
            field.name = column.field.to_owned();
            field.title = key.to_owned();
            field.kind = FieldKind::Text;
            for cell in table.rows.iter_mut().filter_map(|row| row.get_mut(index)) {
                if let Cell::Value(Value::Array(tags)) = cell {
                    *cell = tag_values(tags, key);
                }
            }
        }
        if let Some(heading) = column.heading {
            heading.clone_into(&mut field.title);
        }
    }
}

/// Joins the values of all `key:VALUE` tags. A tag that is just `key` has the value `Y`.
fn tag_values(tags: &[Value], key: &str) -> Cell {
    let suffixes = tags.iter().filter_map(|tag| tag.as_str()?.strip_prefix(key));
    let values =
        suffixes.filter_map(|suffix| suffix.strip_prefix(':').or(suffix.is_empty().then_some("Y")));
    match values.collect::<Vec<_>>() {
        values if values.is_empty() => Cell::Unavailable,
        values => Cell::Value(values.join(",").into()),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::query::FieldDef;
    use serde_json::json;

    use super::*;

    #[test]
    fn tags_become_columns_and_columns_get_headings() {
        let columns = ["name=Guest", "tag/env", "tag/backup=Saved", "tag/en"].map(String::from);
        let fields = query_fields(&columns);
        assert_eq!(fields, ["name", "tags", "tags", "tags"]);
        let tags = Cell::Value(json!(["backup", "env:prod", "env:eu"]));
        let mut table = Table {
            fields: fields.iter().map(|field| FieldDef::unknown(field)).collect(),
            rows: vec![vec![Cell::Value(json!("web1")), tags.clone(), tags.clone(), tags]],
            ..Table::default()
        };
        apply_specs(&mut table, &columns);
        let titles: Vec<&str> = table.fields.iter().map(|field| field.title.as_str()).collect();
        assert_eq!(titles, ["Guest", "env", "Saved", "en"]);
        let text = |text: &str| Cell::Value(json!(text));
        assert_eq!(table.rows[0][1..], [text("prod,eu"), text("Y"), Cell::Unavailable]);
    }
}
