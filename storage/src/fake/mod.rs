//! A fake storage backend whose disks are only records.
//!
//! The backend is shipped and selected by configuration: simulations, tests and the demo run on it.
//! Its state ([`FakeStore`]) is shared by several nodes and survives the crash of any agent. It
//! allows the same mistakes as real storage (creating a disk on two nodes, removing a disk that a
//! guest uses, using both replicas at once) and records them as violations. Images are real files,
//! but only their names are recorded.

mod mirror;
mod outage;
mod storage;
mod store;

pub use mirror::{FakeLink, FakeReplica};
pub use outage::FakeOutage;
pub use storage::FakeStorage;
pub use store::{FakeDisk, FakeStore, FakeStoreEffect};
