//! OP_INSTANCE_REINSTALL: installs an instance's OS again.
//!
//! Copies an image onto the first disk of a stopped instance, runs the `create` script of its OS,
//! or both. Nothing is wiped before all checks have passed and the image is on the node.

use std::collections::BTreeMap;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::images::{image_name_of, is_download};
use gantry_model::config::machine::Identity;
use gantry_model::config::os::OsScript;
use gantry_model::config::{AdminState, Cluster, Disk, DiskDamage, Instance, Node};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{
    HELPER_SHUTDOWN_TIMEOUT, HELPER_STARTUP_TIMEOUT, InstanceReinstall, PARAMETER_DEFAULT,
};
use gantry_model::params::PrivateParams;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::checks::osparams::{OsParams, apply_private_changes, check_new_image};
use crate::os::OsScripts;
use crate::steps::imaging::InstallImage;
use crate::steps::machine::{next_generation, with_identity};
use crate::steps::mirror::Replicas;
use crate::steps::os_parameters::OS_IMAGE;
use crate::steps::wipe::{wipe_chunks_steps, wipe_disks_steps};
use crate::steps::{disk_damage, guest};
use crate::{Hook, HookEnv, HookStates, LogicalUnit, os, wrong_input};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The instance before the reinstallation.
    instance: Instance,
    /// The instance's first disk.
    disk: Disk,
    /// The image to copy onto that disk.
    image: Option<InstallImage>,
    /// The OS scripts that run after the image is copied.
    scripts: Option<OsScripts>,
    /// The new OS and its parameters, if anything about the OS changes.
    os: Option<(String, BTreeMap<String, String>)>,
    /// The new private OS parameters. They are recorded only if `os` is set.
    private: PrivateParams,
    node: Node,
    wiped: Vec<DiskUuid>,
    /// The same machine, but a new instance for cloud-init.
    identity: Identity,
}

impl Plan {
    /// Returns the disks whose content is replaced, plus those that match `is_included`.
    fn replaced_disks_plus(&self, is_included: impl Fn(&Disk) -> bool) -> Vec<DiskUuid> {
        let is_replaced =
            |disk: &Disk| disk.uuid == self.disk.uuid || self.wiped.contains(&disk.uuid);
        let disks = self.instance.disks.iter();
        disks.filter(|disk| is_replaced(disk) || is_included(disk)).map(|disk| disk.uuid).collect()
    }

    /// Marks the affected disks as partly installed. An OS script may write to any disk.
    fn mark_unusable_step(&self) -> Step {
        let disks =
            self.replaced_disks_plus(|disk| self.scripts.is_some() && disk.damage.is_none());
        let mark =
            disk_damage::record_step(self.instance.uuid, disks, Some(DiskDamage::PartlyInstalled));
        with_identity(mark, self.instance.uuid, self.identity)
    }

    /// Clears the marks, including those of an earlier attempt. The data on those disks may be
    /// intact, and starting the new system should not require wiping them.
    fn mark_usable_step(&self) -> Step {
        let disks = self.replaced_disks_plus(|disk| {
            matches!(disk.damage, None | Some(DiskDamage::PartlyInstalled))
        });
        disk_damage::record_step(self.instance.uuid, disks, None)
    }
}

impl LogicalUnit for InstanceReinstall {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        OsParams::new(&self.osparams, &self.osparams_private, &self.osparams_secret).check()?;
        check_new_image(&self.osparams)
    }

    /// Also locks the image, whose removal would leave the disk partly overwritten.
    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let image = image_name_of(self.os_type.as_ref().unwrap_or(&instance.os));
        let image_lock = image.map(|name| (LockName::image(name), LockMode::Shared));
        let instance_lock = (LockName::instance(&self.instance_name), LockMode::Exclusive);
        Ok(crate::one_stage(image_lock.into_iter().chain([instance_lock])))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let node = guest::primary(state, instance)?.uuid;
        let mut queries = guest::all_guest_queries(state, instance)?;
        if let Some(path) =
            merged_osparams(self, instance).remove(OS_IMAGE).filter(|path| !is_download(path))
        {
            queries.push((node, TypedQuery::image(&path).into()));
        }
        // A helper guest needs memory.
        let script_queries = [FactQuery::OsDefinitions, FactQuery::Node].map(|query| (node, query));
        queries.extend(script_queries.into_iter().filter(|_| runs_scripts(self, instance)));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        crate::instance::settings::check_unprotected(instance, "reinstall it")?;
        let node = guest::primary(state, instance)?;
        let name = &instance.name;
        let Some(disk) = instance.disks.first() else {
            let text = format!("Instance '{name}' has no disks");
            return Err(Fault::new(FaultCode::WrongInput, text));
        };
        let marked = match instance.admin_state {
            AdminState::Down => None,
            AdminState::Up => Some("up"),
            AdminState::Offline => Some("offline"),
        };
        if let Some(state) = marked {
            let text = format!("Instance '{name}' is marked to be {state}, cannot reinstall");
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        if guest::reported_guest(facts, instance, node)?.is_some() {
            let text = format!("Instance {name} is running, cannot reinstall");
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        crate::steps::growth::check_finished(instance)?;
        let osparams = merged_osparams(self, instance);
        if let Some(os) = &self.os_type {
            os::check_allowed(state, os)?;
        }
        let os = self.os_type.clone().unwrap_or_else(|| instance.os.clone());
        let private = apply_private_changes(
            &instance.osparams_private,
            self.osparams.iter(),
            &self.osparams_private,
        );
        let params = OsParams::new(&osparams, &private, &self.osparams_secret);
        params.check().and_then(|()| params.check_allowed_for_os(&os))?;
        let differs = os != instance.os
            || osparams != instance.osparams
            || private != instance.osparams_private;
        let instance = instance.as_ref().clone();
        let disk = disk.clone();
        let new = Instance {
            os: os.clone(),
            osparams: osparams.clone(),
            osparams_private: private.clone(),
            ..instance.clone()
        };
        crate::image::check_parameters(guest::cluster(state)?, &new)?;
        let image = InstallImage::select(state, facts, &new, node, &self.osparams_secret)?;
        if image.is_none() && !runs_scripts(self, &instance) {
            return Err(wrong_input(format!(
                "nothing to install on instance {name}: give -o OS or -O {OS_IMAGE}=PATH"
            )));
        }
        let scripts = || {
            // A variant that was forced earlier remains accepted.
            let force = self.force_variant || self.os_type.is_none();
            let timeouts = Some([HELPER_STARTUP_TIMEOUT.0, HELPER_SHUTDOWN_TIMEOUT.0]);
            OsScripts::for_install(state, facts, &new, node, &self.osparams_secret, force, timeouts)
        };
        let scripts = runs_scripts(self, &instance).then(scripts).transpose()?;
        let scripts = scripts.map(|scripts| scripts.with_env("INSTANCE_REINSTALL", 1));
        let os = differs.then_some((os, osparams));
        let wiped = wiped_disks(self, guest::cluster(state)?, &instance);
        let cloud_init_id = Some(guest::derive_uuid(facts, "cloud-init", 0));
        let identity = Identity { cloud_init_id, ..next_generation(&instance, facts) };
        let node = node.as_ref().clone();
        Ok(Plan { instance, disk, wiped, image, scripts, os, private, node, identity })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-reinstall", state, &self.instance_name)
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        states.instance(&self.instance_name)
    }

    /// The disks are written first, so that the configuration describes their content. None of this
    /// can be rolled back.
    fn steps(&self, plan: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let mut steps = Vec::from_iter(plan.scripts.as_ref().and_then(OsScripts::verify_step));
        let disk = plan.instance.volume(&plan.disk, plan.instance.primary);
        if let Some(image) = &plan.image {
            steps.extend(image.preparation_steps());
            steps.extend(image.prefetch_step(plan.node.uuid, &disk));
        }
        steps.push(plan.mark_unusable_step());
        if let Some(image) = &plan.image {
            let mut writes = Vec::new();
            if plan.wiped.contains(&disk.uuid) {
                writes.extend(wipe_chunks_steps(&disk, MiB(0), plan.node.uuid));
            }
            let write = image.write_step(plan.node.uuid, disk.clone());
            writes.push(write.settles().with_message(imaging_message(self, plan)));
            steps.extend(
                Replicas::from_volumes(vec![disk], plan.node.uuid).wrap_in_promotion(writes),
            );
        }
        let mut others = plan.instance.volumes(plan.node.uuid);
        others.retain(|disk| {
            plan.wiped.contains(&disk.uuid) && (disk.index > 0 || plan.image.is_none())
        });
        let wipes = wipe_disks_steps(others.iter().cloned(), &plan.node);
        steps.extend(Replicas::from_volumes(others, plan.node.uuid).wrap_in_promotion(wipes));
        if let Some(scripts) = &plan.scripts {
            let message = "Running the instance OS create scripts...";
            steps.extend(scripts.run_steps(OsScript::Create, |step| step.with_message(message)));
        }
        if let Some((os, osparams)) = plan.os.clone() {
            let message =
                (os != plan.instance.os).then(|| format!("Changing OS scripts to '{os}'..."));
            let osparams_private = plan.private.clone();
            let change = InstanceChange::Os { os, osparams, osparams_private };
            let instance = plan.instance.uuid;
            // The earlier steps have changed the serial.
            let action = StepAction::change(ConfigDelta::InstanceChange {
                instance,
                expected: None,
                change,
            });
            steps.push(
                Step::new("change the OS of the instance", action).with_optional_message(message),
            );
        }
        steps.push(plan.mark_usable_step());
        steps
    }
}

/// Returns the disks to wipe. Firmware disks are always wiped, so that the new system never
/// inherits the secrets in the TPM.
fn wiped_disks(op: &InstanceReinstall, cluster: &Cluster, instance: &Instance) -> Vec<DiskUuid> {
    let is_wiped = |disk: &&Disk| {
        op.wipe_all_disks
            || disk.is_firmware()
            || (disk.index == 0 && cluster.settings.prealloc_wipe_disks)
    };
    instance.disks.iter().filter(is_wiped).map(|disk| disk.uuid).collect()
}

fn runs_scripts(op: &InstanceReinstall, instance: &Instance) -> bool {
    let os = op.os_type.as_ref().unwrap_or(&instance.os);
    os::has_scripts(os, instance.disk_template, instance.disks.len())
}

/// Returns Ganeti's log lines for imaging: the image, if the opcode names one, and the target disk.
fn imaging_message(op: &InstanceReinstall, plan: &Plan) -> String {
    let image_line = op.osparams.get(OS_IMAGE).map(|image| format!("Using OS image '{image}'"));
    let imaging = guest::imaging_message(&plan.instance, &plan.node, &plan.disk);
    image_line.into_iter().chain([imaging]).collect::<Vec<_>>().join("\n")
}

/// Returns the instance's OS parameters with the opcode's changes. Choosing one of the cluster's
/// images as the OS removes an existing `os-image`.
fn merged_osparams(op: &InstanceReinstall, instance: &Instance) -> BTreeMap<String, String> {
    let mut osparams = instance.osparams.clone();
    if op.os_type.as_deref().and_then(image_name_of).is_some() {
        osparams.remove(OS_IMAGE);
    }
    osparams.extend(op.osparams.clone());
    osparams.retain(|_, value| value != PARAMETER_DEFAULT);
    osparams
}

#[cfg(test)]
mod tests;
