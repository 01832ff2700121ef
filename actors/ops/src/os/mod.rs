//! Checks against OS definitions, and the steps that run OS scripts.

mod diagnose;
mod env;
mod helper_guest;

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::disks::DiskKind;
use gantry_model::config::images::image_name_of;
use gantry_model::config::os::{
    API_WITH_PARAMETERS, OsDefinition, OsScript, base_os_name, find_usable, split_variant,
};
use gantry_model::config::{DiskTemplate, Instance, Node, Volume};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::{ClusterSetParams, PARAMETER_DEFAULT};
use gantry_model::params::SecretParams;
use gantry_model::rpc::calls::InstanceRunOsScript;
use gantry_model::rpc::facts::{Facts, TypedQuery};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

pub(super) use self::helper_guest::HelperGuest;
use super::{require_answer, wrong_input};
use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::steps::os_parameters::{OS_IMAGE, private_parameters};

/// Whether there are scripts to run: the OS is a definition, and the instance has real disks.
pub(super) fn has_scripts(os: &str, template: DiskTemplate, n_disks: usize) -> bool {
    !os.is_empty()
        && image_name_of(os).is_none()
        && n_disks > 0
        && template.rules().kind != DiskKind::Fake
}

pub(super) fn check_allowed(state: &ClusterState, os: &str) -> Result<(), Fault> {
    if guest::cluster(state)?.settings.os.is_blacklisted(os) {
        Err(wrong_input(format!("Guest OS '{os}' is not allowed for installation")))
    } else {
        Ok(())
    }
}

/// Checks that an instance's OS could be installed with its parameters. Returns the step that lets
/// the OS verify the parameter values.
pub(super) fn check_change(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    node: &Node,
    force_variant: bool,
) -> Result<Option<Step>, Fault> {
    if !has_scripts(&instance.os, instance.disk_template, instance.disks.len()) {
        return Ok(None);
    }
    let secret = SecretParams::default();
    Ok(OsScripts::for_install(state, facts, instance, node, &secret, force_variant, None)?
        .verify_step())
}

/// Checks that the master's OS definitions support the default parameters that `op` sets. Defaults
/// for an unknown OS are accepted, because it may be installed later.
pub(super) fn check_defaults(
    op: &ClusterSetParams,
    definitions: &[OsDefinition],
) -> Result<(), Fault> {
    let is_in_use = |definition: &&OsDefinition| {
        find_usable(definitions, &definition.name).is_ok_and(|used| used == *definition)
    };
    for definition in definitions.iter().filter(is_in_use) {
        let is_same_os = |os: &str| base_os_name(os) == definition.name;
        for (_, public) in op.osparams.iter().flatten().filter(|(os, _)| is_same_os(os)) {
            let set = public.iter().filter(|(_, value)| *value != PARAMETER_DEFAULT);
            check_parameters(definition, set.map(|(name, _)| name.as_str()))?;
        }
        for (_, private) in
            op.osparams_private_cluster.iter().flatten().filter(|(os, _)| is_same_os(os))
        {
            check_parameters(definition, private.clone().without_value(PARAMETER_DEFAULT).names())?;
        }
    }
    Ok(())
}

/// The scripts of an instance's OS, ready to run on its primary node.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct OsScripts {
    node: NodeUuid,
    /// The call that runs the `create` script.
    call: InstanceRunOsScript,
    has_verify: bool,
    /// The helper guest that runs `create_untrusted` instead of `create`.
    pub(super) helper: Option<HelperGuest>,
}

impl OsScripts {
    /// Fails unless the node has a usable definition. `instance` is what the scripts will see.
    pub(super) fn load(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        node: &Node,
        secret: &SecretParams,
    ) -> Result<(Self, OsDefinition), Fault> {
        let definitions = require_answer(facts, node, &TypedQuery::os_definitions())?;
        let definition = find_usable(definitions, &instance.os)
            .map_err(|reason| wrong_input(format!("node {}: {reason}", node.name)))?;
        let disks = instance.disks.iter().filter(|disk| !disk.is_firmware());
        let call = InstanceRunOsScript {
            instance: instance.uuid,
            os: instance.os.clone(),
            script: OsScript::Create,
            disks: disks.map(|disk| instance.volume(disk, node.uuid)).collect(),
            env: env::build_instance_env(state, instance)?,
            private: private_parameters(state, instance),
            secret: secret.clone(),
        };
        let has_verify = definition.api_version() >= API_WITH_PARAMETERS;
        Ok((Self { node: node.uuid, call, has_verify, helper: None }, definition.clone()))
    }

    /// Prepares an installation, and checks the variant and the parameters against the definition.
    /// `timeouts` limit the boot and the whole run of a helper guest; an import passes `None`.
    pub(super) fn for_install(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        node: &Node,
        secret: &SecretParams,
        force_variant: bool,
        timeouts: Option<[Millis; 2]>,
    ) -> Result<Self, Fault> {
        let (mut scripts, definition) = Self::load(state, facts, instance, node, secret)?;
        if let Some([startup, timeout]) = timeouts.filter(|_| !definition.trusted) {
            let helper =
                HelperGuest::for_install(state, facts, instance, &scripts.call, startup, timeout)?;
            scripts.helper = Some(helper);
        }
        if !force_variant {
            check_variant(&definition, split_variant(&instance.os).1)?;
        }
        let public = guest::cluster(state)?
            .settings
            .os
            .effective_parameters(&instance.os, &instance.osparams);
        let hidden = scripts.call.private.names().chain(secret.names());
        let checked =
            check_parameters(&definition, public.keys().map(String::as_str).chain(hidden));
        checked.map_err(|fault| {
            wrong_input(format!(
                "{}; the value {PARAMETER_DEFAULT} removes a stored one",
                fault.message
            ))
        })?;
        Ok(scripts)
    }

    /// Adds a variable to the environment of the scripts.
    pub(super) fn with_env(mut self, name: &str, value: impl ToString) -> Self {
        for call in
            self.helper.iter_mut().filter_map(HelperGuest::script_mut).chain([&mut self.call])
        {
            call.env.insert(name.to_owned(), value.to_string());
        }
        self
    }

    /// The step that runs the `verify` script, if the OS has one. It needs no disks.
    pub(super) fn verify_step(&self) -> Option<Step> {
        let is_parameter = |(name, _): &(String, String)| name.starts_with("OSP_");
        let env: BTreeMap<_, _> = self.call.env.clone().into_iter().filter(is_parameter).collect();
        let script = OsScript::Verify;
        let disks = Vec::new();
        let call = InstanceRunOsScript { script, disks, env, ..self.call.clone() };
        self.has_verify
            .then(|| Step::new("check the OS parameters", StepAction::call(self.node, call)))
    }

    /// The call that dumps or restores `disk`, one of `volumes`. `None` for a firmware disk.
    pub(super) fn dump_call(
        &self,
        script: OsScript,
        disk: &Volume,
        volumes: &[Volume],
    ) -> Option<Box<InstanceRunOsScript>> {
        let disks = volumes.iter().filter(|volume| volume.firmware.is_none()).cloned().collect();
        let call = InstanceRunOsScript { script, disks, ..self.call.clone() };
        disk.firmware.is_none().then(|| Box::new(call))
    }

    /// The steps that run a script on the disks. `finish` can modify the step that calls it.
    pub(super) fn run_steps(
        &self,
        script: OsScript,
        finish: impl FnOnce(Step) -> Step,
    ) -> Vec<Step> {
        if let Some(helper) = self.helper.as_ref().filter(|_| script == OsScript::Create) {
            return helper.steps_with(finish);
        }
        let call = InstanceRunOsScript { script, ..self.call.clone() };
        let name = format!("run the {} script of OS {}", script.as_str(), self.call.os);
        let step = finish(Step::new(name, StepAction::call(self.node, call)));
        Replicas::from_volumes(self.call.disks.clone(), self.node).wrap_in_promotion(vec![step])
    }
}

fn check_variant(definition: &OsDefinition, variant: &str) -> Result<(), Fault> {
    let OsDefinition { name, variants, .. } = definition;
    let text = match (variants.first(), variant) {
        (None, "") => return Ok(()),
        _ if variants.iter().any(|known| known == variant) => return Ok(()),
        (None, _) => format!("OS {name} has no variants"),
        (Some(first), "") => {
            format!("OS name {name} must include a variant, such as {name}+{first}")
        }
        (Some(_), _) => format!(
            "OS {name} has the variants {}; --force-variant accepts {variant} anyway",
            variants.join(", ")
        ),
    };
    Err(wrong_input(text))
}

/// Rejects unknown parameters. Older OS API versions do not list parameters, so they accept any.
fn check_parameters<'a>(
    definition: &OsDefinition,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), Fault> {
    let known: Vec<&str> = definition.parameters.iter().map(|(name, _)| name.as_str()).collect();
    let built_in = [OS_IMAGE, "os-package", "os-install-package"];
    let unknown = names.find(|name| !built_in.contains(name) && !known.contains(name));
    let Some(unknown) = unknown.filter(|_| definition.api_version() >= API_WITH_PARAMETERS) else {
        return Ok(());
    };
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Err(wrong_input(format!("OS {} has no parameter {unknown}; it has {known}", definition.name)))
}
