//! The provider for OpenTofu. It uses only version 3 of the remote API.
//!
//! The attributes of a resource are derived from the API's own types ([`schema`]). [`kinds`] says
//! what is special about each resource, and [`resource`] has the life cycle that they share.

mod api;
mod blocks;
mod data_source;
mod kinds;
mod provider;
mod resource;
mod schema;
mod values;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    anyhow::ensure!(
        std::env::var_os("TF_PLUGIN_MAGIC_COOKIE").is_some(),
        "this is a plugin, which OpenTofu starts; see docs/opentofu.md"
    );
    // The plugin protocol needs TLS too. An error means that the default is installed already.
    drop(gantry_http::crypto_provider().install_default());
    tf_provider::serve("gantry", provider::Gantry::default()).await
}
