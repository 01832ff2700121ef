//! Makes the fake hypervisor of a node hang or panic, for tests.

use std::collections::BTreeMap;

use tokio::sync::watch;

use super::store::FakeGuestStore;

/// How a fake hypervisor fails. Its guests keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FakeOutage {
    /// Requests wait until the outage ends.
    Hang,
    /// Requests panic.
    Panic,
}

/// The current outages, by node.
pub(super) type Outages = watch::Sender<BTreeMap<String, FakeOutage>>;

impl FakeGuestStore {
    /// Begins an outage of the hypervisor of `node`. `None` ends it.
    pub fn set_outage(&self, node: &str, outage: Option<FakeOutage>) {
        self.outages().send_modify(|outages| {
            match outage {
                Some(outage) => outages.insert(node.to_owned(), outage),
                None => outages.remove(node),
            };
        });
    }

    /// Returns at once, unless the hypervisor of `node` has an outage.
    pub(super) async fn pass_outage(&self, node: &str) {
        let mut outages = self.outages().subscribe();
        loop {
            let outage = outages.borrow_and_update().get(node).copied();
            match outage {
                None => return,
                Some(FakeOutage::Panic) => panic!("injected outage of the fake hypervisor"),
                // This cannot fail, because the store owns the sender.
                Some(FakeOutage::Hang) => outages.changed().await.unwrap_or_default(),
            }
        }
    }
}
