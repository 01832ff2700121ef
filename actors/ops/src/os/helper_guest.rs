//! Helper guests: an instance boots the cluster's install image or zeroing image, with its own
//! disks attached.

use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::{GuestSpec, Instance};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{NodeUuid, RunEpoch};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{InstanceRunHelper, InstanceRunOsScript};
use gantry_model::rpc::facts::{Facts, TypedQuery};
use gantry_model::units::{MiB, Millis};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::{require_answer, wrong_input, wrong_state};

/// One run of a helper guest. It has its own epoch.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct HelperGuest {
    node: NodeUuid,
    call: InstanceRunHelper,
    /// Whether the instance is already in the configuration, which must then record the epoch.
    is_in_config: bool,
}

impl HelperGuest {
    /// `option` is the option of `gnt-cluster modify` that sets `image`.
    fn new(
        state: &ClusterState,
        instance: &Instance,
        option: &str,
        image: &str,
        timeout: Millis,
    ) -> Result<Self, Fault> {
        if instance.hypervisor() != HypervisorKind::Kvm {
            let kind = instance.hypervisor();
            return Err(wrong_input(format!("a helper guest needs hypervisor kvm, not {kind}")));
        }
        if image.is_empty() {
            return Err(wrong_state(format!(
                "the cluster has no image for the helper guest; set one with `gnt-cluster modify \
                 --{option}`"
            )));
        }
        let is_in_config = state.instances.contains_key(&instance.uuid);
        let epoch = if is_in_config { state.next_epoch(instance) } else { RunEpoch(1) };
        let mut spec = GuestSpec { cloud_init: None, ..guest::spec(state, instance, epoch)? };
        spec.pci_devices.clear();
        let call = InstanceRunHelper { spec, image: image.to_owned(), timeout, script: None };
        Ok(Self { node: instance.primary, call, is_in_config })
    }

    /// Plans a run that installs the OS. `startup` limits the boot, and `timeout` the whole run.
    pub(super) fn for_install(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        script: &InstanceRunOsScript,
        startup: Millis,
        timeout: Millis,
    ) -> Result<Self, Fault> {
        let image = &guest::cluster(state)?.settings.install_image;
        let mut helper = Self::new(state, instance, "install-image", image, timeout)?;
        if helper.call.spec.metadata.is_none() {
            return Err(wrong_input(format!(
                "OS {} is installed by a helper guest, which needs the metadata service; give the \
                 instance --communication yes",
                instance.os
            )));
        }
        let node = guest::primary(state, instance)?;
        guest::check_memory(state, facts, node, &helper.call.spec)?;
        helper.call.script = Some((Box::new(script.clone()), startup));
        Ok(helper)
    }

    /// The query that checks the zeroing image before the guest is stopped. `None` for a URL.
    pub(crate) fn zeroing_image_query(state: &ClusterState) -> Option<TypedQuery<MiB>> {
        let location = &state.cluster.as_ref()?.settings.zeroing_image;
        location.starts_with('/').then(|| TypedQuery::image(location))
    }

    /// Plans a run that zeroes free space. The helper guest gets no NICs, so that it does not
    /// appear under the instance's addresses.
    pub(crate) fn for_zeroing(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        timeout: Millis,
    ) -> Result<Self, Fault> {
        let image = &guest::cluster(state)?.settings.zeroing_image;
        let mut helper = Self::new(state, instance, "zeroing-image", image, timeout)?;
        let spec = &mut helper.call.spec;
        let node = guest::primary(state, instance)?;
        guest::check_not_offline(instance)?;
        if let Some(query) = Self::zeroing_image_query(state) {
            require_answer(facts, node, &query)?;
        }
        let instance_spec = guest::spec(state, instance, spec.epoch)?;
        let min_memory = memory::min_memory(state, instance);
        // Disk damage is not checked here: an installation may be what repairs the disks.
        spec.balloon = guest::check_fits_on_node(state, facts, node, &instance_spec, min_memory)?;
        spec.nics = Vec::new();
        spec.metadata = None;
        spec.host_key_seed = Default::default();
        Ok(helper)
    }

    /// The epoch of the run that follows the helper guest.
    pub(crate) fn next_epoch(&self) -> RunEpoch {
        self.call.spec.epoch.next()
    }

    pub(super) fn script_mut(&mut self) -> Option<&mut InstanceRunOsScript> {
        self.call.script.as_mut().map(|(script, _)| &mut **script)
    }

    pub(crate) fn steps(&self, message: &str) -> Vec<Step> {
        self.steps_with(|step| step.with_message(message))
    }

    /// Like `steps`, but `finish` can modify the step that runs the helper guest.
    pub(super) fn steps_with(&self, finish: impl FnOnce(Step) -> Step) -> Vec<Step> {
        let instance = self.call.spec.instance;
        let epoch = self.call.spec.epoch;
        let change = InstanceChange::Start { epoch, remember: false };
        let begin =
            StepAction::change(ConfigDelta::InstanceChange { instance, expected: None, change });
        let begin =
            self.is_in_config.then(|| Step::new("begin the run of the helper guest", begin));
        let run = finish(Step::new(
            "run the helper guest",
            StepAction::call(self.node, self.call.clone()),
        ));
        let run = Replicas::from_volumes(self.call.spec.disks.clone(), self.node)
            .wrap_in_promotion(vec![run]);
        begin.into_iter().chain(run).collect()
    }
}
