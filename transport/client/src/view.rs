//! Reads the rows of a query as Rust structs.

use std::marker::PhantomData;

use gantry_model::messages::QueryTable;
use gantry_model::query::{Cell, Filter, Resource, Table};
use gantry_wire::Message as _;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, SeqAccess, Visitor};
use serde_json::Value;

use crate::{Client, ClientError};

/// A struct whose fields are fields of a query: a typed row of `gantry instance list` and the like.
///
/// Derive `Deserialize`, and name the resource. Only the struct's fields are requested, under their
/// serde names, so use `#[serde(rename)]` for a name such as `disk.sizes`. `alias` and `flatten`
/// are not supported. `gantry instance list-fields` and its siblings describe all fields.
///
/// A cell has no value if the field does not apply, or if the node is offline or does not answer.
/// Such a cell is `None` in an `Option`, and an error in a field of another type.
///
/// [`views`](crate::views) has views for common uses.
pub trait View: DeserializeOwned {
    /// The kind of object that a row describes.
    const RESOURCE: Resource;

    /// The fields that are `None` if the master does not know them, as an older version may not.
    /// Any other unknown field is an error.
    const OPTIONAL_FIELDS: &'static [&'static str] = &[];

    /// The names of the fields to request.
    ///
    /// # Panics
    /// If the type is not deserialized as a struct with named fields.
    #[must_use]
    fn fields() -> &'static [&'static str] {
        let mut fields = None;
        // This always fails, because the probe has no values.
        drop(Self::deserialize(FieldProbe { fields: &mut fields }));
        fields.expect("a view is a struct with named fields")
    }

    /// Reads all rows of a table, which may have other columns too.
    ///
    /// # Errors
    /// [`ClientError::Protocol`] names a field that is unknown, or whose value has the wrong type.
    fn from_table(table: &Table) -> Result<Vec<Self>, ClientError> {
        let mut columns = Vec::new();
        for &field in Self::fields() {
            columns.push(Column::find(table, field, Self::OPTIONAL_FIELDS)?);
        }
        let mut views = Vec::with_capacity(table.rows.len());
        for cells in &table.rows {
            let row = Row { columns: columns.iter(), cells };
            views.push(Self::deserialize(SeqAccessDeserializer::new(row)).map_err(protocol_error)?);
        }
        Ok(views)
    }
}

impl Client {
    /// Lists the objects with these names, in this order, or all objects if there are no names.
    ///
    /// # Errors
    /// As [`Client::query`], and [`ClientError::Protocol`] if the reply does not fit the view.
    pub async fn list<V: View>(&self, names: &[String]) -> Result<Vec<V>, ClientError> {
        V::from_table(&self.query(V::RESOURCE, V::fields(), names).await?)
    }

    /// Lists the objects that match a filter, which may use fields that the view does not have.
    ///
    /// # Errors
    /// As [`Client::query_table`], and [`ClientError::Protocol`] if the reply does not fit the
    /// view.
    pub async fn list_matching<V: View>(&self, filter: Filter) -> Result<Vec<V>, ClientError> {
        let query = QueryTable {
            resource: V::RESOURCE,
            fields: V::fields().iter().map(ToString::to_string).collect(),
            names: Vec::new(),
            archived: false,
            filter: Some(filter),
            from: None,
            at: None,
        };
        V::from_table(&self.query_table(&query).await?)
    }

    /// Gets one object by name.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn get<V: View>(&self, name: &str) -> Result<V, ClientError> {
        let mut views = self.list::<V>(&[name.to_owned()]).await?;
        views.pop().ok_or_else(|| protocol_error(format!("no row for {name}")))
    }

    /// Lists a single field, which needs no view. Cells are read as in a [`View`].
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn list_column<T: DeserializeOwned>(
        &self,
        resource: Resource,
        field: &str,
        names: &[String],
    ) -> Result<Vec<T>, ClientError> {
        let table = self.query(resource, &[field], names).await?;
        let column = Column::find(&table, field, &[])?;
        let mut values = Vec::with_capacity(table.rows.len());
        for cells in &table.rows {
            values.push(column.read(cells, PhantomData::<T>).map_err(protocol_error)?);
        }
        Ok(values)
    }
}

fn protocol_error(reason: impl ToString) -> ClientError {
    ClientError::Protocol { message: QueryTable::WIRE_NAME, reason: reason.to_string() }
}

/// The position of a field in the rows of a table.
struct Column<'a> {
    field: &'a str,
    index: usize,
}

impl<'a> Column<'a> {
    fn find(table: &Table, field: &'a str, optional: &[&str]) -> Result<Self, ClientError> {
        let is_unknown = table.unknown_fields.iter().any(|unknown| unknown == field);
        if is_unknown && !optional.contains(&field) {
            return Err(protocol_error(format!("field {field:?} is unknown")));
        }
        match table.fields.iter().position(|definition| definition.name == field) {
            Some(index) => Ok(Self { field, index }),
            None => Err(protocol_error(format!("field {field:?} is missing"))),
        }
    }

    fn read<'de, S: DeserializeSeed<'de>>(
        &self,
        cells: &'de [Cell],
        seed: S,
    ) -> Result<S::Value, serde_json::Error> {
        static NO_VALUE: Value = Value::Null;
        let value = match cells.get(self.index) {
            Some(Cell::Value(value)) => value,
            _ => &NO_VALUE,
        };
        seed.deserialize(value)
            .map_err(|error| de::Error::custom(format!("field {:?}: {error}", self.field)))
    }
}

/// Gives serde the cells of a row in the order of the struct's fields.
struct Row<'a> {
    columns: std::slice::Iter<'a, Column<'static>>,
    cells: &'a [Cell],
}

impl<'de> SeqAccess<'de> for Row<'de> {
    type Error = serde_json::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        match self.columns.next() {
            Some(column) => column.read(self.cells, seed).map(Some),
            None => Ok(None),
        }
    }
}

/// Records the names of a struct's fields, which serde only reveals to a deserializer.
struct FieldProbe<'a> {
    fields: &'a mut Option<&'static [&'static str]>,
}

impl<'de> Deserializer<'de> for FieldProbe<'_> {
    type Error = de::value::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.fields = Some(fields);
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("the probe has no values"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::config::AdminState;
    use gantry_model::query::FieldDef;
    use gantry_model::units::MiB;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Guest {
        admin_state: AdminState,
        #[serde(rename = "oper_ram")]
        memory: Option<MiB>,
    }

    impl View for Guest {
        const RESOURCE: Resource = Resource::Instance;
    }

    fn table(fields: &[&str], row: Vec<Cell>) -> Table {
        let fields = fields.iter().copied().map(FieldDef::unknown).collect();
        Table { fields, rows: vec![row], ..Table::default() }
    }

    fn up() -> Cell {
        Cell::Value(json!("up"))
    }

    fn error_of(table: &Table) -> String {
        Guest::from_table(table).expect_err("does not fit").to_string()
    }

    #[test]
    fn the_fields_have_their_serde_names() {
        assert_eq!(Guest::fields(), ["admin_state", "oper_ram"]);
    }

    #[test]
    fn columns_are_found_by_name() {
        let row = vec![Cell::Value(json!(512)), Cell::Value(json!("web1")), up()];
        let guests = Guest::from_table(&table(&["oper_ram", "name", "admin_state"], row));
        let expected = Guest { admin_state: AdminState::Up, memory: Some(MiB(512)) };
        assert_eq!(guests.expect("fits"), [expected]);
    }

    #[test]
    fn a_cell_without_a_value_is_none() {
        for cell in [Cell::NoData, Cell::Offline, Cell::Unavailable, Cell::Value(Value::Null)] {
            let guests = Guest::from_table(&table(Guest::fields(), vec![up(), cell]));
            assert_eq!(guests.expect("fits")[0].memory, None);
        }
    }

    #[test]
    fn a_wrong_or_absent_value_names_its_field() {
        for cell in [Cell::Value(json!("sideways")), Cell::Value(json!(1)), Cell::NoData] {
            let error = error_of(&table(Guest::fields(), vec![cell, Cell::NoData]));
            assert!(error.contains(r#"field "admin_state": "#), "{error}");
        }
    }

    #[test]
    fn a_missing_column_is_an_error_even_for_an_option() {
        let error = error_of(&table(&["admin_state"], vec![up()]));
        assert!(error.contains(r#"field "oper_ram" is missing"#), "{error}");
    }

    #[test]
    fn an_unknown_field_is_an_error_unless_it_is_declared_optional() {
        #[derive(Deserialize)]
        struct Tolerant {
            oper_ram: Option<MiB>,
        }

        impl View for Tolerant {
            const RESOURCE: Resource = Resource::Instance;
            const OPTIONAL_FIELDS: &'static [&'static str] = &["oper_ram"];
        }

        let mut table = table(Guest::fields(), vec![up(), Cell::Unknown]);
        table.unknown_fields.push("oper_ram".to_owned());
        let error = error_of(&table);
        assert!(error.contains(r#"field "oper_ram" is unknown"#), "{error}");
        assert_eq!(Tolerant::from_table(&table).expect("fits")[0].oper_ram, None);
    }
}
