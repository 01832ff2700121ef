//! Fuzz tests: every input is either rejected or can be processed without a panic.

use crate::allocate::AllocateOptions;
use crate::balance::{BalanceOptions, SteepestDescent};
use crate::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
use crate::description::Description;
use crate::index::GroupIdx;
use crate::text::{DuplicateNames, read, write};
use crate::{rapi, redundancy, request, utilisation};

/// The largest number of instances that is fuzzed. More take longer and exercise no other code.
const INSTANCES_MAX: usize = 64;

/// Runs the algorithms on a cluster. The results are ignored; they only have to return.
fn compute(description: Description) {
    if description.instances.len() > INSTANCES_MAX || description.nodes.len() > INSTANCES_MAX {
        return;
    }
    let cluster = Cluster::new(description, &PrepareOptions::default()).expect("nothing was named");
    let layout = Layout::from_description(&cluster, N1Rules::default());
    for group in (0..cluster.description.groups.len()).map(GroupIdx::new) {
        let nodes = cluster.nodes_of(group);
        for &node in &nodes {
            let _either = redundancy::tolerates_failure(&cluster, &layout, &nodes, node);
        }
        let options = BalanceOptions { n_moves_max: Some(4), ..BalanceOptions::default() };
        let mut steepest = SteepestDescent::new(&cluster, layout.clone(), &nodes, &options);
        while steepest.step().is_some() {}
    }
}

#[test]
fn any_cluster_text_is_rejected_or_round_trips() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        if let Ok(description) = read(&text, DuplicateNames::Reject) {
            let written = write(&description);
            let again = read(&written, DuplicateNames::Reject).expect("what was written");
            assert_eq!(write(&again), written);
            compute(description);
        }
        let _used = utilisation::read(&text);
    });
}

#[test]
fn any_document_is_a_request_that_can_be_answered_or_refused() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let Ok(input) = request::read(bytes) else { return };
        if input.description.instances.len() > INSTANCES_MAX {
            return;
        }
        let cluster = Cluster::new(input.description, &PrepareOptions::default());
        let mut cluster = cluster.expect("nothing was named");
        let mut layout = Layout::from_description(&cluster, N1Rules::default());
        request::run(&mut cluster, &mut layout, &input.request, &AllocateOptions::default());
    });
}

/// The input has one document per line.
#[test]
fn any_documents_of_a_remote_api_are_a_cluster_or_refused() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let mut next = || lines.next().unwrap_or_default();
        let documents =
            rapi::Documents { groups: next(), nodes: next(), instances: next(), info: next() };
        if let Ok(description) = rapi::read(&documents) {
            compute(description);
        }
    });
}
