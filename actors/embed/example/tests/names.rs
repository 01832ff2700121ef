//! The types in Gantry's signatures can be named with `gantry-embed` as the only dependency.

use gantry_embed::model::messages::InstanceDetails;
use gantry_embed::{bytes, client, engine, link, master, node, store, tasks, uuid};

#[test]
fn the_types_of_other_crates_are_exported() {
    type Types = (
        (bytes::Bytes, uuid::Uuid, InstanceDetails, client::EventWatch, tasks::Panicked),
        (
            link::identity::Credentials,
            link::identity::JoinToken,
            link::BulkStream,
            engine::state::ClusterState,
        ),
        (store::Store, master::LockWaits, node::NodeConfig),
    );
    assert!(std::any::type_name::<Types>().contains("gantry_link"));
}
