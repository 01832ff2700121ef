//! Makes one node's fake backend hang or panic.

use std::collections::BTreeMap;

use gantry_model::config::DiskTemplate;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How a fake backend fails as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FakeOutage {
    /// Every operation waits until the outage ends, as with a file server that is down.
    Hang,
    /// Changes wait until the outage ends, and queries work, as on a frozen file system.
    HangOnChanges,
    /// Every operation panics.
    Panic,
}

/// What an operation does to the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Query,
    Change,
}

/// The current outages, by node and template.
#[derive(Default)]
pub(super) struct Outages {
    by_backend: Mutex<BTreeMap<(String, DiskTemplate), FakeOutage>>,
    changed: Notify,
}

impl Outages {
    pub(super) fn set(&self, node: String, template: DiskTemplate, outage: Option<FakeOutage>) {
        match outage {
            Some(outage) => self.by_backend.lock().insert((node, template), outage),
            None => self.by_backend.lock().remove(&(node, template)),
        };
        self.changed.notify_waiters();
    }

    /// Returns when the backend may be accessed. Panics during [`FakeOutage::Panic`].
    pub(super) async fn wait_until_usable(
        &self,
        node: &str,
        template: DiskTemplate,
        access: Access,
    ) {
        let backend = (node.to_owned(), template);
        loop {
            let changed = self.changed.notified();
            let outage = self.by_backend.lock().get(&backend).copied();
            match outage {
                None => return,
                Some(FakeOutage::HangOnChanges) if access == Access::Query => return,
                Some(FakeOutage::Hang | FakeOutage::HangOnChanges) => changed.await,
                Some(FakeOutage::Panic) => panic!("injected panic"),
            }
        }
    }
}
