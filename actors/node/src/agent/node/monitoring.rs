//! Measures the resource usage of the machine and its guests, and answers monitoring queries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::Meter;
use gantry_model::config::DiskTemplate;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{
    NodeUsage, Period, QueryThisNode, QueryUsage, QueryUsageHistory, QueryVolumeDetails, UsagePoint,
};
use gantry_model::names::NodeName;
use gantry_model::storage_units::VolumeDetails;
use gantry_runtime::{Context, Handler, Reply};

use super::{NodeActor, usage_file};
use crate::agent::local::LocalActor;
use crate::faults::disk_fault;
use crate::hypervisor::ANSWER_TIMEOUT;

/// The sampling interval. Each sample reads about 50 files per guest; a longer interval would blur
/// the graphs.
const SAMPLE_INTERVAL: Duration = Period::Hour.interval();

/// The initial interval, which doubles up to the regular one. It is short because a rate needs two
/// samples.
const SAMPLE_INTERVAL_FIRST: Duration = Duration::from_secs(1);

/// How often the history is saved, and thus how much of it a restart can lose. The file has up to
/// 27 KB for each guest, so a shorter interval would wear the disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// The initial interval, which doubles up to the regular one. A daemon that keeps restarting still
/// saves something.
const SAVE_INTERVAL_FIRST: Duration = Duration::from_secs(15);

const VOLUME_FIELDS: &str = "lv_uuid,lv_name,lv_attr,lv_major,lv_minor,lv_kernel_major,\
    lv_kernel_minor,lv_size,seg_count,lv_tags,lv_modules,vg_uuid,vg_name,segtype,seg_start,\
    seg_start_pe,seg_size,seg_tags,seg_pe_ranges,devices";

impl NodeActor {
    /// Continues the saved history, for as long as this actor lives.
    pub(crate) fn begin_measuring_usage(&self, ctx: &mut Context<Self>) {
        if !self.env.machine.has_usage_counters() {
            return;
        }
        let env = Arc::clone(&self.env);
        ctx.spawn_then(async move { usage_file::load(&env).await }, |actor, usage, ctx| {
            actor.usage = usage;
            Self::schedule_usage_sample(SAMPLE_INTERVAL_FIRST, ctx);
            Self::schedule_usage_save(SAVE_INTERVAL_FIRST, ctx);
        });
    }

    fn schedule_usage_save(delay: Duration, ctx: &mut Context<Self>) {
        ctx.after(delay, move |actor, ctx| {
            let env = Arc::clone(&actor.env);
            let usage = actor.usage.to_saved();
            ctx.spawn_then(
                async move { usage_file::save(&env, usage).await },
                move |_, (), ctx| {
                    Self::schedule_usage_save((delay * 2).min(SAVE_INTERVAL), ctx);
                },
            );
        })
        .detach();
    }

    fn schedule_usage_sample(delay: Duration, ctx: &mut Context<Self>) {
        ctx.after(delay, move |actor, ctx| {
            let env = Arc::clone(&actor.env);
            let guests = actor.guests();
            let measuring = async move {
                let mut meters = BTreeMap::new();
                for handle in env.hypervisor_actors.all() {
                    // The guests of a hypervisor that fails have a gap in their graphs.
                    if handle.fault().is_none() {
                        let request = async { handle.hypervisor.meters().await };
                        let found = handle.guard(ANSWER_TIMEOUT, request).await;
                        meters.extend(found.unwrap_or_default());
                    }
                }
                let read = move || {
                    let guests = guests.iter().filter_map(|guest| {
                        let meter =
                            meters.remove(&guest.instance).or(guest.pid.map(Meter::Process));
                        let mut counters = meter?.read()?;
                        // An emulator's process also has memory that is not the guest's.
                        counters.memory_bytes = counters.memory_bytes.min(guest.memory.bytes());
                        Some((guest.instance, (guest.name.clone(), counters)))
                    });
                    (Meter::Machine.read(), guests.collect())
                };
                env.run_quick("measure the usage", read).await
            };
            ctx.spawn_then(measuring, move |actor, measured, ctx| {
                if let Ok((machine, guests)) = measured {
                    actor.usage.add(actor.env.now(), machine, guests);
                }
                Self::schedule_usage_sample((delay * 2).min(SAMPLE_INTERVAL), ctx);
            });
        })
        .detach();
    }
}

impl Handler<QueryUsage> for NodeActor {
    fn handle(
        &mut self,
        _: QueryUsage,
        reply: Reply<Result<NodeUsage, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(Ok(self.usage.latest()));
    }
}

impl Handler<QueryUsageHistory> for NodeActor {
    fn handle(
        &mut self,
        message: QueryUsageHistory,
        reply: Reply<Result<Vec<UsagePoint>, Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(Ok(self.usage.history(&message)));
    }
}

impl Handler<QueryThisNode> for LocalActor {
    fn handle(
        &mut self,
        _: QueryThisNode,
        reply: Reply<Result<(NodeUuid, NodeName), Fault>>,
        _: &mut Context<Self>,
    ) {
        reply.send(Ok((self.env.node, self.env.name.clone())));
    }
}

impl Handler<QueryVolumeDetails> for LocalActor {
    fn handle(
        &mut self,
        _: QueryVolumeDetails,
        reply: Reply<Result<Vec<VolumeDetails>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        // Readers must not keep LVM busy or flood this actor, which operators need in an outage.
        if std::mem::replace(&mut self.is_listing_volumes, true) {
            let code = gantry_model::errors::FaultCode::TempInsufficientResources;
            return reply.send(Err(Fault::new(code, "LVM is busy with another client")));
        }
        let env = Arc::clone(&self.env);
        let listing = async move {
            let storage = env.storage.get(DiskTemplate::Plain)?;
            match storage.capabilities().groups {
                Some(groups) => groups.list_segments(VOLUME_FIELDS).await,
                None => Ok(Vec::new()),
            }
        };
        ctx.spawn_then(listing, |actor, listed, _| {
            actor.is_listing_volumes = false;
            reply.send(listed.map_err(|error| disk_fault(&error, "list volumes")));
        });
    }
}
