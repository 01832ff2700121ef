//! Sample opcodes for private networks.

use gantry_model::opcodes::OpCode;
use serde_json::{Value, json};

use super::exports::with_kvm;
use super::model::{op, with_nics};
use super::{Sample, create, diskless};
use crate::fixture::Fixture;

pub(crate) fn create_network(name: &str, mut fields: Value) -> OpCode {
    fields["network_name"] = json!(name);
    op("NETWORK_CREATE", fields)
}

pub(crate) fn add_forward(network: &str, port: &str, instance: &str) -> OpCode {
    let fields = json!({ "network_name": network, "port": port, "instance_name": instance });
    op("NETWORK_ADD_FORWARD", fields)
}

pub(crate) fn remove_forward(port: &str) -> OpCode {
    op("NETWORK_REMOVE_FORWARD", json!({ "network_name": "lab", "port": port }))
}

pub(crate) fn remove_network() -> OpCode {
    op("NETWORK_REMOVE", json!({ "network_name": "lab" }))
}

/// The private network `lab` has 10.9.0.0/24 and fd00:9::/64. The nodes are surveyed, because KVM
/// is enabled.
pub(crate) fn with_lab() -> Fixture {
    let mut fixture = with_kvm();
    fixture
        .run(create_network("lab", json!({ "subnet": "10.9.0.0/24", "subnet6": "fd00:9::/64" })));
    Fixture { seed: 20, ..fixture }
}

/// The diskless `web1` is in `lab`.
pub(crate) fn with_member() -> Fixture {
    let mut fixture = with_lab();
    fixture.run(with_nics(diskless(), json!([{ "network": "lab" }])));
    Fixture { seed: 21, ..fixture }
}

/// Port 8080 leads to `web1`.
pub(crate) fn with_forward() -> Fixture {
    let mut fixture = with_member();
    fixture.run(add_forward("lab", "8080", "web1"));
    fixture
}

pub(super) fn all() -> Vec<Sample> {
    let named = |name, op, fixture| Sample { name, op, fixture };
    let member = with_nics(create(), json!([{ "network": "lab" }]));
    vec![
        named("create a private network", create_network("lab", json!({})), with_kvm()),
        named("create in a private network", member.into(), with_lab()),
        named("add a forward", add_forward("lab", "8080", "web1"), with_member()),
        named("remove a forward", remove_forward("8080"), with_forward()),
        named("remove a private network", remove_network(), with_lab()),
    ]
}
