//! The provider's own settings, and its list of resources and data sources.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use gantry_http::Trust;
use tf_provider::schema::Schema;
use tf_provider::value::{ValueAny, ValueEmpty};
use tf_provider::{Diagnostics, DynamicDataSource, DynamicResource, Provider};

use crate::api::{Api, Error};
use crate::data_source::Lookup;
use crate::kinds;
use crate::resource::Managed;
use crate::schema::{Field, Fields, Role, Shape, to_schema};
use crate::values;

/// What the settings lead to. OpenTofu asks for the resources before it gives the settings.
#[derive(Clone, Default)]
pub(crate) struct Connection(Arc<OnceLock<Api>>);

impl Connection {
    pub(crate) fn api(&self) -> Result<&Api, Error> {
        self.0.get().ok_or_else(|| Error::other("the provider has not been configured"))
    }
}

#[derive(Default)]
pub(crate) struct Gantry {
    connection: Connection,
}

fn settings() -> Fields {
    let text = |description| Field::new(Shape::Text, Role::Nullable, description);
    let bin = "Whether deleted instances go to the bin. The default is true.";
    Fields::from_iter(
        [
            ("address", text("Such as https://node1:5080. The default is GANTRY_API_ADDRESS.")),
            ("token", text("The default is GANTRY_API_TOKEN.").secret()),
            ("ca_certificate", text("In PEM, unless the system or SSL_CERT_FILE has it.")),
            ("use_bin", Field::new(Shape::Flag, Role::Nullable, bin)),
        ]
        .map(|(name, field)| (name.to_owned(), field)),
    )
}

async fn connect(config: &ValueAny) -> Result<Api, Error> {
    if values::has_unknowns(config) {
        return Err(Error::other("its settings must not depend on resources of the same run"));
    }
    let config = values::to_json(config);
    let required = |name: &str| {
        let variable = format!("GANTRY_API_{}", name.to_uppercase());
        let given = config[name].as_str().map(str::to_owned);
        let missing = || Error::other(format!("set {name}, or the variable {variable}"));
        given.or_else(|| std::env::var(&variable).ok()).ok_or_else(missing)
    };
    let certificate = config["ca_certificate"].as_str();
    let trust = certificate.map_or(Trust::System, |pem| Trust::CaPem(pem.to_owned()));
    let uses_bin = config["use_bin"] != false;
    Api::connect(&required("address")?, required("token")?.trim(), &trust, uses_bin).await
}

#[async_trait]
impl Provider for Gantry {
    type Config<'a> = ValueAny;
    type MetaState<'a> = ValueEmpty;

    fn schema(&self, _: &mut Diagnostics) -> Option<Schema> {
        Some(to_schema("Manages a Gantry cluster through its gateway.", &settings()))
    }

    async fn configure<'a>(
        &self,
        diags: &mut Diagnostics,
        _version: String,
        config: Self::Config<'a>,
    ) -> Option<()> {
        let api = report(diags, "Cannot connect to Gantry", connect(&config).await)?;
        self.connection.0.get_or_init(|| api);
        Some(())
    }

    fn get_resources(
        &self,
        _: &mut Diagnostics,
    ) -> Option<HashMap<String, Box<dyn DynamicResource>>> {
        let resources = kinds::ALL.into_iter().map(|kind| {
            (kinds::type_name(kind), Managed::new(kind, self.connection.clone()).into())
        });
        Some(resources.collect())
    }

    fn get_data_sources(
        &self,
        _: &mut Diagnostics,
    ) -> Option<HashMap<String, Box<dyn DynamicDataSource>>> {
        let named = kinds::ALL.into_iter().filter(|kind| kind.fields().contains_key("name"));
        let sources = named.map(|kind| {
            (kinds::type_name(kind), Lookup::new(kind, self.connection.clone()).into())
        });
        Some(sources.collect())
    }
}

/// Shows an error to the user. The library expects `None` then.
pub(crate) fn report<T>(
    diags: &mut Diagnostics,
    summary: &str,
    result: Result<T, Error>,
) -> Option<T> {
    result.map_err(|error| diags.root_error(summary.to_owned(), error.to_string())).ok()
}
