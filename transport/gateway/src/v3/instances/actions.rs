//! Starts, stops, moves, copies, reinstalls and removes instances.

use std::sync::Arc;

use gantry_api as api;
use gantry_client::views::InstanceView;
use gantry_manifest::requests::instances::{self, login_parameters};
use gantry_model::config::AdminState;
use gantry_model::opcodes::{
    Compression, InstanceClone, InstanceFailover, InstanceMigrate, InstanceMove, InstanceReboot,
    InstanceReinstall, InstanceRename, InstanceShutdown, InstanceStartup, InstanceSuspend,
    RebootType, SHUTDOWN_TIMEOUT,
};
use gantry_model::params::ParamValue;
use gantry_model::units::{Millis, Seconds};

use super::details::is_local;
use super::login;
use crate::auth::rights::Right;
use crate::call::{Call, authorize};
use crate::response::{ApiError, ApiResult};
use crate::submit::TIMEOUT_MAX_S;
use crate::v3::change::{Opcodes, one};
use crate::v3::input::{NoBody, parse, parse_optional};

/// The longest shutdown timeout with the right `write`. No guest needs more than a day.
const WRITER_TIMEOUT_MAX_S: u32 = 24 * 3_600;

pub(crate) async fn start(call: Arc<Call>, start: api::Start) -> Opcodes {
    let mut op = InstanceStartup::new(call.instance_name()?);
    if start.boot_cdrom {
        authorize(&call.client, &call.caller, call.key(), Right::Manage)
            .await
            .map_err(|error| error.at("/boot_cdrom"))?;
        op.hvparams.insert("cdrom_boot_once".to_owned(), ParamValue::Flag(true));
    }
    one(op)
}

pub(crate) async fn stop(call: Arc<Call>, stop: api::Stop) -> Opcodes {
    let timeout = shutdown_timeout(&call, stop.timeout_s)?;
    let discard_memory = stop.discard_memory;
    one(InstanceShutdown {
        timeout,
        discard_memory,
        ..InstanceShutdown::new(call.instance_name()?)
    })
}

pub(crate) async fn suspend(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(InstanceSuspend { instance_name: call.instance_name()? })
}

pub(crate) async fn reboot(call: Arc<Call>, reboot: api::Reboot) -> Opcodes {
    let shutdown_timeout = shutdown_timeout(&call, reboot.timeout_s)?;
    one(InstanceReboot {
        shutdown_timeout,
        ..InstanceReboot::new(call.instance_name()?, RebootType::Hard)
    })
}

fn shutdown_timeout(call: &Call, timeout_s: Option<u32>) -> ApiResult<Seconds> {
    let Some(seconds) = timeout_s else { return Ok(SHUTDOWN_TIMEOUT) };
    if seconds > TIMEOUT_MAX_S && !call.caller.rights.has(Right::Write) {
        let text = format!("timeout_s above {TIMEOUT_MAX_S} needs the right write");
        return Err(ApiError::forbidden(text).at("/timeout_s"));
    }
    if seconds > WRITER_TIMEOUT_MAX_S {
        return Err(ApiError::invalid("/timeout_s", "it must be at most a day"));
    }
    Ok(Seconds(Millis(u64::from(seconds) * 1_000)))
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(instances::delete(call.instance_name()?, !call.flag("purge")))
}

pub(crate) async fn reinstall(call: Arc<Call>, mut request: api::Reinstallation) -> Opcodes {
    login::hash_password(&call, &mut request.login).await?;
    one(InstanceReinstall {
        instance_name: call.instance_name()?,
        os_type: request.os,
        force_variant: false,
        osparams: login_parameters(request.login)?,
        osparams_private: Default::default(),
        osparams_secret: Default::default(),
        wipe_all_disks: false,
    })
}

/// Chooses the opcode that suits the instance's disks and state.
pub(crate) async fn migrate(call: Arc<Call>, request: api::Migration) -> Opcodes {
    let instance: InstanceView = call.client.get(call.key()).await?;
    let target_node = parse_optional("/node", request.node)?;
    let is_stopped = instance.admin_state != AdminState::Up;
    if request.cleanup {
        one(InstanceMigrate { cleanup: true, target_node, ..InstanceMigrate::new(instance.name) })
    } else if target_node.as_ref() == Some(&instance.primary_node) {
        Ok(Vec::new())
    } else if is_local(instance.disk_template) {
        let missing = || ApiError::invalid("/node", "it is required, because the disks are local");
        let replica = call.client.get_instance(call.key()).await?.replica;
        one(InstanceMove {
            instance_name: instance.name,
            target_node: target_node.or(replica.map(|replica| replica.node)).ok_or_else(missing)?,
            live: !is_stopped,
            compress: Compression::None,
            shutdown_timeout: SHUTDOWN_TIMEOUT,
            ignore_ipolicy: false,
        })
    } else if is_stopped {
        one(InstanceFailover { target_node, ..InstanceFailover::new(instance.name) })
    } else {
        one(InstanceMigrate { target_node, ..InstanceMigrate::new(instance.name) })
    }
}

pub(crate) async fn fail_over(call: Arc<Call>, request: api::Failover) -> Opcodes {
    one(InstanceFailover {
        target_node: parse_optional("/node", request.node)?,
        ignore_consistency: request.ignore_consistency,
        ..InstanceFailover::new(call.instance_name()?)
    })
}

pub(crate) async fn clone(call: Arc<Call>, new: api::NewClone) -> Opcodes {
    one(InstanceClone {
        snapshot_name: new.snapshot,
        pnode: parse_optional("/node", new.node)?,
        start: new.start,
        ..InstanceClone::new(call.instance_name()?, parse("/name", &new.name)?)
    })
}

pub(crate) async fn rename(call: Arc<Call>, request: api::Rename) -> Opcodes {
    one(InstanceRename {
        instance_name: call.instance_name()?,
        new_name: parse("/name", &request.name)?,
        name_check: false,
        ip_check: false,
    })
}
