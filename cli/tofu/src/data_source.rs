//! Data sources, which read an object by its name.

use async_trait::async_trait;
use tf_provider::schema::Schema;
use tf_provider::value::{ValueAny, ValueEmpty};
use tf_provider::{DataSource, Diagnostics};

use crate::api::Error;
use crate::kinds::{self, Kind};
use crate::provider::{Connection, report};
use crate::schema::{Fields, OnChange, Shape, to_schema};
use crate::values;

pub(crate) struct Lookup {
    kind: &'static dyn Kind,
    fields: Fields,
    connection: Connection,
}

impl Lookup {
    pub(crate) fn new(kind: &'static dyn Kind, connection: Connection) -> Self {
        let mut fields = kinds::all_fields(kind);
        fields.retain(|_, field| field.on_change != OnChange::ReplaceUnlessImported);
        for (_, field) in fields.iter_mut().filter(|(name, _)| *name != "name") {
            field.make_output();
        }
        Self { kind, fields, connection }
    }

    async fn find(&self, config: &ValueAny) -> Result<ValueAny, Error> {
        let config = values::to_json(config);
        let name = config["name"].as_str().unwrap_or_default();
        let found = kinds::read(self.kind, self.connection.api()?, name, &config).await?;
        let missing = || Error::other(format!("there is no {} {name}", self.kind.noun()));
        Ok(values::from_json(&Shape::Object(self.fields.clone()), &found.ok_or_else(missing)?))
    }
}

#[async_trait]
impl DataSource for Lookup {
    type State<'a> = ValueAny;
    type ProviderMetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        Some(to_schema(&format!("An existing {}.", self.kind.noun()), &self.fields))
    }

    async fn read<'a>(
        &self,
        diags: &mut Diagnostics,
        config: Self::State<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<Self::State<'a>> {
        report(diags, &format!("Cannot read the {}", self.kind.noun()), self.find(&config).await)
    }
}
