//! Grants and releases the [lock on the metadata of the SAN](gantry_model::san_lock).

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fencing::FencingChange;
use gantry_model::messages::{ChangeSanLock, SanLockAnswer};
use gantry_runtime::{Context, Handler, Reply};

use super::ClusterActor;
use super::reports::check_not_forwarded;
use crate::context::MasterContext;
use crate::leases::find_node;

impl Handler<ChangeSanLock> for ClusterActor {
    fn handle(
        &mut self,
        request: ChangeSanLock,
        reply: Reply<Result<SanLockAnswer, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_not_forwarded(ctx) {
            return reply.send(Err(fault));
        }
        if !self.is_sent_by(request.node, ctx) {
            let text = "a node of the cluster may only lock the SAN for itself";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let changing = change_lock(self.context.clone(), request);
        ctx.spawn_then(changing, |_, answer, _| reply.send(answer));
    }
}

async fn change_lock(
    context: MasterContext,
    ChangeSanLock { node, holds, version }: ChangeSanLock,
) -> Result<SanLockAnswer, Fault> {
    let state = context.verified_state()?;
    let old = find_node(&state, node)?.fencing.san_lock;
    if old.version != version {
        return Ok(SanLockAnswer::Outdated(old.version));
    }
    if let Some(holder) = state.san_lock_holder().filter(|holder| holds && holder.uuid != node) {
        return Ok(SanLockAnswer::HeldBy(holder.name.clone()));
    }
    // Applying the entry checks everything again.
    let new = old.changed_to(holds);
    context.change_fencing(node, FencingChange::SanLock(new)).await?;
    Ok(SanLockAnswer::Changed(new.version))
}
