//! The hypervisor and the storage backends that an embedding program adds to a node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::fs::durable;
use gantry_hv::{Hypervisor, HypervisorRegistry};
use gantry_model::config::DiskTemplate;
use gantry_model::names::NodeName;
use gantry_model::params::HypervisorKind;
use gantry_model::search_paths::is_program_name;
use gantry_storage::{ProviderRouter, Storage, StorageRegistry};

use crate::error::DaemonError;

/// The file in the state directory with the name of the node's external hypervisor.
const HYPERVISOR_FILE: &str = "hypervisor-provider";

type HypervisorFactory = Arc<dyn Fn(&ProviderContext) -> Arc<dyn Hypervisor> + Send + Sync>;
type StorageFactory = Arc<dyn Fn(&ProviderContext) -> Arc<dyn Storage> + Send + Sync>;

/// The node for which a provider is created.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProviderContext {
    pub node: NodeName,
    /// The node's state directory. Its subdirectory `run` is for the files of guests, and is kept
    /// when the node leaves its cluster.
    pub state_dir: PathBuf,
}

/// The backends that a program adds to those of Gantry.
///
/// Each is given as a function, which is called whenever the node starts. It cannot fail: a backend
/// that is unusable says so when it is asked, and the node serves the others meanwhile.
#[derive(Clone, Default)]
pub struct ProviderSet {
    hypervisor: Option<(String, HypervisorFactory)>,
    storage: BTreeMap<String, StorageFactory>,
}

impl std::fmt::Debug for ProviderSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProviderSet")
            .field("hypervisor", &self.hypervisor.as_ref().map(|(name, _)| name))
            .field("storage", &self.storage.keys())
            .finish()
    }
}

impl ProviderSet {
    /// Sets the node's only hypervisor of the kind [`HypervisorKind::External`]. Instances name it
    /// in their hypervisor parameter `provider`.
    pub fn set_hypervisor<H: Hypervisor>(
        &mut self,
        name: &str,
        create: impl Fn(&ProviderContext) -> H + Send + Sync + 'static,
    ) {
        let create =
            move |context: &ProviderContext| -> Arc<dyn Hypervisor> { Arc::new(create(context)) };
        let create: HypervisorFactory = Arc::new(create);
        self.hypervisor = Some((name.to_owned(), create));
    }

    /// Adds a provider for disks of [`DiskTemplate::Ext`]. It hides provider scripts with that
    /// name.
    pub fn add_storage<S: Storage>(
        &mut self,
        name: &str,
        create: impl Fn(&ProviderContext) -> S + Send + Sync + 'static,
    ) {
        let create =
            move |context: &ProviderContext| -> Arc<dyn Storage> { Arc::new(create(context)) };
        let create: StorageFactory = Arc::new(create);
        self.storage.insert(name.to_owned(), create);
    }

    pub(crate) fn register_hypervisor(
        &self,
        registry: HypervisorRegistry,
        context: &ProviderContext,
    ) -> Result<HypervisorRegistry, DaemonError> {
        let Some((name, create)) = &self.hypervisor else { return Ok(registry) };
        check_name(name)?;
        let hypervisor = create(context);
        let kind = hypervisor.kind();
        if kind != HypervisorKind::External {
            let text = format!("hypervisor provider {name} has the kind {kind}, not external");
            return Err(DaemonError::Input(text));
        }
        pin_hypervisor(name, context)?;
        Ok(registry.with_provider(name, hypervisor))
    }

    pub(crate) fn register_storage(
        &self,
        registry: StorageRegistry,
        context: &ProviderContext,
    ) -> Result<StorageRegistry, DaemonError> {
        if self.storage.is_empty() {
            return Ok(registry);
        }
        let mut registered = BTreeMap::new();
        for (name, create) in &self.storage {
            check_name(name)?;
            let storage = create(context);
            let template = storage.template();
            if template != DiskTemplate::Ext {
                let text = format!("storage provider {name} has the template {template}, not ext");
                return Err(DaemonError::Input(text));
            }
            registered.insert(name.clone(), storage);
        }
        let scripts = registry
            .get(DiskTemplate::Ext)
            .map_err(DaemonError::context("find the backend for provider scripts"))?;
        Ok(registry.with(Arc::new(ProviderRouter::new(registered, scripts))))
    }
}

fn check_name(name: &str) -> Result<(), DaemonError> {
    if is_program_name(name) {
        return Ok(());
    }
    let text = format!("the provider name {name:?} must be a word of letters, digits, _ and -");
    Err(DaemonError::Input(text))
}

/// Records the node's external hypervisor, and refuses another one. That one would report the
/// guests of the first as stopped, and they could then be started a second time.
fn pin_hypervisor(name: &str, context: &ProviderContext) -> Result<(), DaemonError> {
    let path = context.state_dir.join(HYPERVISOR_FILE);
    let stored = durable::read(&path).map_err(DaemonError::context("read hypervisor-provider"))?;
    let Some(stored) = stored else {
        return durable::write(&path, format!("{name}\n").as_bytes())
            .map_err(DaemonError::context("write hypervisor-provider"));
    };
    let stored = String::from_utf8_lossy(&stored);
    let previous = stored.trim();
    if previous == name {
        return Ok(());
    }
    Err(DaemonError::Input(format!(
        "node {} has used the hypervisor provider {previous}, whose guests {name} cannot see; if \
         none of them is running, remove {}",
        context.node,
        path.display()
    )))
}
