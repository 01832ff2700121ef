//! Replaces the short name of a new instance with the resolver's full name, for `name_check`.

use gantry_model::names::InstanceName;
use gantry_model::opcodes::{NewJob, OpCode};
use gantry_model::rpc::facts::{Fact, FactQuery};

use crate::context::MasterContext;
use crate::job::gather_facts;

/// A name that does not resolve, or is an alias, stays as it is. Its job then reports that.
pub(super) async fn qualify_names(context: &MasterContext, jobs: &mut [NewJob]) {
    let requests = jobs.iter_mut().flat_map(|job| &mut job.ops);
    let names: Vec<_> = requests.flat_map(|request| checked_names(&mut request.op)).collect();
    if names.is_empty() {
        return;
    }
    let master = context.config.node;
    let query =
        |name: &InstanceName| FactQuery::Host { name: name.to_string(), must_be_free: false };
    let queries = names.iter().map(|name| (master, query(name))).collect();
    let facts = gather_facts(context.clone(), queries).await;
    for name in names {
        if let Some(Fact::Host { canonical_name, .. }) = facts.get(master, &query(name))
            && let Ok(full_name) = InstanceName::new(canonical_name)
            && full_name.as_str().starts_with(&format!("{name}."))
        {
            *name = full_name;
        }
    }
}

fn checked_names(op: &mut OpCode) -> Vec<&mut InstanceName> {
    match op {
        OpCode::InstanceCreate(op) if op.name_check => vec![&mut op.instance_name],
        OpCode::InstanceRename(op) if op.name_check => vec![&mut op.new_name],
        OpCode::InstanceMultiAlloc(batch) => {
            let checked = batch.instances.iter_mut().filter(|op| op.name_check);
            checked.map(|op| &mut op.instance_name).collect()
        }
        _ => Vec::new(),
    }
}
