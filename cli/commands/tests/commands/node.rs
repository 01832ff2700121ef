//! Tests of `gantry node`.

use gantry_model::config::NodeChange;
use gantry_model::opcodes::{NodeSetParams, OpCode};

use crate::harness::Session;

// covers: C111 C206 C207
#[tokio::test(start_paused = true)]
async fn list_and_info() {
    let lines = [
        "gnt-node list",
        "gnt-node list -o name,drained,master_candidate node2.example",
        "gnt-node list node2.exmple",
        "gnt-node info node1.example",
        "gnt-node info --roman node2",
        "gnt-node list -o name,ndparams,custom_ndparams,ndp/cpu_speed",
        "gnt-node list --json -o name,mfree",
    ];
    let session = Session::new();
    session.check("node-list", &lines).await;
}

// covers: C106 C116
#[tokio::test(start_paused = true)]
async fn add_and_remove() {
    let lines = [
        "gnt-node add --print-token node3.example",
        "gnt-node add --print-token --valid 1d --json node3.example",
        "gnt-node remove node2.example",
    ];
    Session::new().check("node-add", &lines).await;
}

// covers: C106
#[tokio::test(start_paused = true)]
async fn add_passes_the_join_options_to_the_token_request() {
    let session = Session::new();
    let lines = [
        "gnt-node add --print-token -g default --master-capable no --vm-capable=no -s 192.0.2.103 \
         --node-parameters ssh_port=22 --hypervisor-state kvm:mem_node=512 \
         --disk-state plain/xenvg:disk_reserved=10 --no-ssh-key-check --no-node-setup \
         --force-join --priority low --reason room -v node3.example",
        "gnt-node add --print-token node1.example",
    ];
    session.check("node-add-options", &lines).await;
    let request = session.cluster.token_request().expect("a token was requested");
    let reasons: Vec<_> =
        request.reason.iter().map(|reason| (&*reason.source, &*reason.text)).collect();
    assert_eq!(reasons, [("gnt:user", "room"), ("gnt:client:gnt-node", "add")]);
    assert_eq!(request.priority, 10);
    let options = request.join_options;
    assert!(!options.master_capable && !options.vm_capable && options.group.is_some());
    assert_eq!(options.secondary_ip, Some("192.0.2.103".parse().expect("an address")));
    assert_eq!(options.ndparams.ssh_port, Some(22));
    assert_eq!(options.hv_state["kvm"]["mem_node"], 512);
    assert_eq!(options.disk_state["plain/xenvg"]["disk_reserved"], 10);
}

// covers: C106 S139
#[tokio::test(start_paused = true)]
async fn readd_requests_a_token_for_an_existing_node() {
    let session = Session::new();
    let lines = [
        "gnt-node add --print-token --readd node1.example",
        "gnt-node add --print-token --readd node7.example",
        "gnt-node add --print-token --readd --vm-capable yes -s 192.0.2.7 node2.example",
    ];
    session.check("node-readd", &lines).await;
    let request = session.cluster.token_request().expect("a token was requested");
    let change = request.readd.expect("the node is re-added");
    assert_eq!(*change, NodeChange { vm_capable: Some(true), ..NodeChange::default() });
}

// covers: C113 O27
#[tokio::test(start_paused = true)]
async fn modify_prints_the_changes() {
    let session = Session::new();
    let lines = [
        "gnt-node modify -D yes --vm-capable no node2",
        "gnt-node modify -C no --auto-promote --submit node2.example",
        "gnt-node modify -O yes --json node2.example",
        "gnt-node modify -O no node2.example",
        "gnt-node modify -O no -f --priority low node2.example",
        "gnt-node modify -s 192.0.2.103 \
         --node-parameters ssh_port=23,no_ovs,-ovs_name,ovs_link=default \
         --hypervisor-state kvm:mem_node=512 --disk-state plain/xenvg:disk_reserved=10 node2",
        "gnt-node modify --node-powered yes --master-capable no node2.example",
    ];
    session.check("node-modify", &lines).await;
    let submitted = session.cluster.submitted();
    let ops: Vec<&NodeSetParams> = submitted
        .iter()
        .filter_map(|request| match &request.op {
            OpCode::NodeSetParams(op) => Some(op),
            _ => None,
        })
        .collect();
    assert_eq!(
        (ops[0].drained, ops[0].vm_capable, ops[0].offline),
        (Some(true), Some(false), None)
    );
    assert_eq!((ops[1].master_candidate, ops[1].auto_promote), (Some(false), true));
    assert_eq!((ops[4].offline, ops[4].force), (Some(false), true));
    let ndparams = ops[5].ndparams.as_ref().expect("some change");
    let changed: Vec<(&str, &str)> =
        ndparams.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let reset = [("ovs_link", "default"), ("ovs_name", "default")];
    assert_eq!(changed, [("ovs", "False"), reset[0], reset[1], ("ssh_port", "23")]);
    assert_eq!(ops[5].hv_state.as_ref().expect("some")["kvm"]["mem_node"], 512);
    assert_eq!((ops[6].powered, ops[6].master_capable), (Some(true), Some(false)));
}
