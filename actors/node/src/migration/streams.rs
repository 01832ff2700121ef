//! Admits the bulk streams of incoming migrations.

use std::sync::Arc;

use gantry_link::BulkError;
use gantry_runtime::System;

use super::incoming::{GuestDisk, GuestMemory, GuestPages, receive, receive_pages};
use super::live_copy::receive_disk;
use super::live_verify::{ChecksumRequest, send_checksums};
use super::switchover::{GuestSwitchover, receive_signal};
use crate::env::NodeEnv;
use crate::streams::accept;

/// Accepts the memory and the disks of incoming migrations.
pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<GuestMemory, _, _>(
        system,
        env,
        |env, peer, header| env.hypervisor_actors.expecting(peer, &header.guest).map(drop),
        |env, peer, GuestMemory { guest, index }, stream| {
            if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest)
                && let Some(streams) = handle.collect_stream(guest, index, stream)
            {
                receive(handle, guest, streams);
            }
        },
    )?;
    accept::<GuestPages, _, _>(
        system,
        env,
        |env, peer, guest| env.hypervisor_actors.expecting(peer, guest).map(drop),
        |env, peer, guest, stream| {
            if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest) {
                receive_pages(handle, guest, stream);
            }
        },
    )?;
    accept::<GuestSwitchover, _, _>(
        system,
        env,
        |env, peer, guest| env.hypervisor_actors.expecting_switchover(peer, guest).map(drop),
        |env, peer, guest, stream| {
            if let Ok(handle) = env.hypervisor_actors.expecting_switchover(peer, &guest) {
                receive_signal(handle, guest, stream);
            }
        },
    )?;
    accept::<GuestDisk, _, _>(
        system,
        env,
        |env, peer, guest| env.hypervisor_actors.incoming_disks(peer, guest),
        |env, peer, guest, stream| {
            if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest)
                && let Ok(disks) = env.hypervisor_actors.incoming_disks(peer, &guest)
            {
                receive_disk(handle, disks.endpoint, stream);
            }
        },
    )?;
    accept::<ChecksumRequest, _, _>(
        system,
        env,
        |env, peer, request| {
            env.hypervisor_actors.incoming_device(peer, &request.guest, request.disk)
        },
        |env, peer, request, stream| {
            let actors = &env.hypervisor_actors;
            if let Ok(handle) = actors.expecting(peer, &request.guest)
                && let Ok(device) = actors.incoming_device(peer, &request.guest, request.disk)
            {
                handle.spawn(send_checksums(Arc::clone(env), device, request, stream));
            }
        },
    )
}
