//! `gantry group modify`

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::inherited_params::InheritedArgs;
use gantry_framework::jobs::run_modify;
use gantry_framework::options::JobArgs;
use gantry_model::config::AllocPolicy;
use gantry_model::names::GroupName;
use gantry_model::opcodes::GroupSetParams;
use gantry_model::query::Resource;

use crate::cluster::GroupPolicyArgs;

/// Change the settings of a node group
///
/// The value `default` restores the cluster's value. Existing instances stay as they are, even if
/// they violate the new policy; the command names them.
///
/// Example: gantry group modify --ipolicy-vcpu-ratio 2 --alloc-policy preferred rack2
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Node group (name or UUID)
    #[arg(value_name = "GROUP")]
    group_name: GroupName,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    job: JobArgs,
}

/// Options for the settings of a node group.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct SettingsArgs {
    /// Whether allocators put new instances here: first, only if no other group has room, or never
    #[arg(long, value_name = "POLICY", value_parser = AllocPolicy::ALL.map(AllocPolicy::as_str))]
    alloc_policy: Option<String>,
    #[command(flatten)]
    inherited: InheritedArgs,
    #[command(flatten)]
    policy: GroupPolicyArgs,
}

impl SettingsArgs {
    pub(super) fn build_opcode(
        &self,
        group_name: GroupName,
    ) -> Result<GroupSetParams, CommandError> {
        let is_named = |policy: &AllocPolicy| self.alloc_policy.as_deref() == Some(policy.as_str());
        Ok(GroupSetParams {
            group_name,
            alloc_policy: AllocPolicy::ALL.into_iter().find(is_named),
            ndparams: self.inherited.ndparams()?,
            diskparams: self.inherited.diskparams()?,
            hv_state: self.inherited.hv_state()?,
            disk_state: self.inherited.disk_state()?,
            ipolicy: self.policy.to_change()?,
        })
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let name = args.group_name.to_string();
    ctx.record_typed_names(Resource::Group, std::slice::from_ref(&name));
    let request = ctx.request(args.settings.build_opcode(args.group_name)?, &args.job.op_options());
    run_modify(ctx, &format!("node group {name}"), request, args.job.submit).await
}
