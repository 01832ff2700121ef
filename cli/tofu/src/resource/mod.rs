//! The life cycle that all resources share.
//!
//! The state has what the cluster shows. Where the configuration says it in other words, the
//! cluster decides whether they mean the same, so the provider knows no spellings or defaults.

mod creation;
mod planning;

use std::collections::BTreeSet;
use std::sync::Mutex;

use async_trait::async_trait;
use gantry_http::reqwest::StatusCode;
use serde_json::Value;
use tf_provider::schema::Schema;
use tf_provider::value::{ValueAny, ValueEmpty};
use tf_provider::{AttributePath, Diagnostics, Resource};
use uuid::Uuid;

use crate::api::Error;
use crate::blocks::{arrange, to_blocks, to_fields};
use crate::kinds::{self, Kind};
use crate::provider::{Connection, report};
use crate::schema::{Fields, Shape, to_schema};
use crate::values;

pub(crate) struct Managed {
    kind: &'static dyn Kind,
    fields: Fields,
    connection: Connection,
    /// The idempotency keys of the objects that this run has created.
    created: Mutex<BTreeSet<Uuid>>,
}

/// Set for an object that was imported. OpenTofu stores it without showing it.
type Imported = Option<bool>;

impl Managed {
    pub(crate) fn new(kind: &'static dyn Kind, connection: Connection) -> Self {
        Self { kind, fields: kinds::all_fields(kind), connection, created: Mutex::default() }
    }

    fn shape(&self) -> Shape {
        Shape::Object(self.fields.clone())
    }

    /// Such as `instance web1`.
    fn label(&self, object: &ValueAny) -> String {
        match values::get(object, "name") {
            ValueAny::String(name) => format!("{} {name}", self.kind.noun()),
            _ => format!("the {}", self.kind.noun()),
        }
    }

    /// Returns null if there is no such object.
    async fn fetch(&self, key: &str, previous: &Value) -> Result<ValueAny, Error> {
        let found = kinds::read(self.kind, self.connection.api()?, key, previous).await?;
        Ok(values::from_json(&self.shape(), &found.unwrap_or_default()))
    }

    async fn fetch_existing(&self, key: &str, previous: &Value) -> Result<ValueAny, Error> {
        match self.fetch(key, previous).await? {
            ValueAny::Null => Err(Error::other(format!("there is no {} {key}", self.kind.noun()))),
            found => Ok(found),
        }
    }

    async fn change(
        &self,
        prior: &ValueAny,
        planned: &ValueAny,
        config: &ValueAny,
    ) -> Result<ValueAny, Error> {
        let api = self.connection.api()?;
        let (id, wanted) = (id_of(prior), values::to_json(config));
        if let Some(request) = self.kind.update(api, id, wanted, &values::to_json(prior)).await? {
            api.change(&request).await?;
        }
        Ok(values::complete(planned, &self.fetch_existing(id, &values::to_json(planned)).await?))
    }

    async fn delete(&self, prior: &ValueAny) -> Result<(), Error> {
        match self.kind.delete(self.connection.api()?, id_of(prior)).await {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(()),
            result => result,
        }
    }
}

fn id_of(state: &ValueAny) -> &str {
    match values::get(state, "id") {
        ValueAny::String(id) => id,
        _ => "",
    }
}

#[async_trait]
impl Resource for Managed {
    type State<'a> = ValueAny;
    type PrivateState<'a> = Imported;
    type ProviderMetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        Some(to_schema(&format!("Manages one {}.", self.kind.noun()), &self.fields))
    }

    async fn read<'a>(
        &self,
        diags: &mut Diagnostics,
        state: Self::State<'a>,
        imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let state = to_fields(&self.fields, state);
        let current = self.fetch(id_of(&state), &values::to_json(&state)).await;
        let current = report(diags, &format!("Cannot read {}", self.label(&state)), current)?;
        Some((to_blocks(&self.fields, arrange(&self.fields, current, Some(&state))), imported))
    }

    async fn plan_create<'a>(
        &self,
        diags: &mut Diagnostics,
        _proposed: Self::State<'a>,
        config: Self::State<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let config = to_fields(&self.fields, config);
        let planned = self.plan_creation(diags, &config).await;
        let planned = report(diags, &format!("Cannot create {}", self.label(&config)), planned)?;
        Some((to_blocks(&self.fields, planned), None))
    }

    async fn plan_update<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        _proposed: Self::State<'a>,
        config: Self::State<'a>,
        imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>, Vec<AttributePath>)> {
        let [prior, config] = [prior, config].map(|object| to_fields(&self.fields, object));
        let plan = self.plan_change(diags, &prior, &config, imported.is_some()).await;
        let (planned, replaced) =
            report(diags, &format!("Cannot change {}", self.label(&prior)), plan)?;
        Some((to_blocks(&self.fields, planned), imported, replaced))
    }

    async fn plan_destroy<'a>(
        &self,
        _diags: &mut Diagnostics,
        _prior: Self::State<'a>,
        imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<Self::PrivateState<'a>> {
        Some(imported)
    }

    async fn create<'a>(
        &self,
        diags: &mut Diagnostics,
        planned: Self::State<'a>,
        config: Self::State<'a>,
        _imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let [planned, config] = [planned, config].map(|object| to_fields(&self.fields, object));
        let created = self.create_object(diags, &config).await;
        let created = report(diags, &format!("Cannot create {}", self.label(&config)), created)?;
        Some((to_blocks(&self.fields, values::complete(&planned, &created)), None))
    }

    async fn update<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        planned: Self::State<'a>,
        config: Self::State<'a>,
        imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let [prior, planned, config] =
            [prior, planned, config].map(|object| to_fields(&self.fields, object));
        let changed = self.change(&prior, &planned, &config).await;
        let changed = report(diags, &format!("Cannot change {}", self.label(&prior)), changed)?;
        Some((to_blocks(&self.fields, changed), imported))
    }

    async fn destroy<'a>(
        &self,
        diags: &mut Diagnostics,
        prior: Self::State<'a>,
        _imported: Self::PrivateState<'a>,
        _: Self::ProviderMetaState<'a>,
    ) -> Option<()> {
        report(diags, &format!("Cannot delete {}", self.label(&prior)), self.delete(&prior).await)
    }

    async fn import<'a>(
        &self,
        diags: &mut Diagnostics,
        id: String,
    ) -> Option<(Self::State<'a>, Self::PrivateState<'a>)> {
        let found = self.fetch_existing(&id, &Value::Null).await;
        let found = report(diags, &format!("Cannot import {id}"), found)?;
        Some((to_blocks(&self.fields, arrange(&self.fields, found, None)), Some(true)))
    }
}
