//! Checks instances against the instance policy.

use gantry_engine::state::ClusterState;
use gantry_model::config::PolicyViolation;
use gantry_model::config::{Cluster, Defaults, Instance, InstancePolicy, InstanceResources, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::InstanceCreate;

use crate::steps::guest;
use crate::{format_names, wrong_state};

/// Checks an instance against the policy of the group in `defaults`.
pub(crate) fn check_policy(defaults: Defaults<'_>, instance: &Instance) -> Result<(), Fault> {
    reject_violations(defaults, &find_violations(&defaults.policy(), defaults.cluster, instance))
}

/// Like [`check_policy`], for an instance that has no nodes yet. Respects `ignore_ipolicy`.
pub(crate) fn check_request(defaults: Defaults<'_>, op: &InstanceCreate) -> Result<(), Fault> {
    if op.ignore_ipolicy {
        return Ok(());
    }
    let beparams = op.beparams.apply_to(&defaults.cluster.beparams);
    let adds_nic =
        op.instance_communication && !op.nics.iter().any(|nic| nic.is_for_communication());
    let spindles = op.disks.iter().filter_map(|disk| disk.spindles);
    let disks = op.disks.iter().filter(|disk| !disk.is_firmware());
    let resources = InstanceResources {
        memory_size: beparams.maxmem.into(),
        cpu_count: beparams.vcpus.into(),
        nic_count: op.nics.len() as u64 + u64::from(adds_nic),
        spindle_use: spindles.reduce(u32::saturating_add).unwrap_or(beparams.spindle_use).into(),
        disk_sizes: disks.map(|disk| disk.size.0).collect(),
        template: op.disk_template,
    };
    reject_violations(defaults, &defaults.policy().violations(&resources))
}

fn reject_violations(defaults: Defaults<'_>, found: &[PolicyViolation]) -> Result<(), Fault> {
    if found.is_empty() {
        return Ok(());
    }
    let group = group_name(defaults);
    Err(to_fault(&format!("Instance allocation to group {group} violates policy"), defaults, found))
}

/// `introduction` begins the message for Ganeti's scripts.
fn to_fault(introduction: &str, defaults: Defaults<'_>, found: &[PolicyViolation]) -> Fault {
    let plain: Vec<String> = found.iter().map(PolicyViolation::in_plain_words).collect();
    let group = group_name(defaults);
    Fault::new(FaultCode::PolicyViolation, format!("{introduction}: {}", join_violations(found)))
        .with_plain_words(format!("{} (the instance policy of group {group})", plain.join("; ")))
}

/// Ganeti's message for several violations.
pub(crate) fn join_violations(found: &[PolicyViolation]) -> String {
    found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn group_name(defaults: Defaults<'_>) -> &str {
    defaults.group.map_or("", |group| group.name.as_str())
}

/// Checks only for new violations, so that an instance that exceeds one limit can still change in
/// other ways. With `ignored`, a violation is returned as a warning.
pub(crate) fn check_change(
    defaults: Defaults<'_>,
    old: &Instance,
    new: &Instance,
    ignored: bool,
) -> Result<Option<String>, Fault> {
    let policy = defaults.policy();
    let before = find_violations(&policy, defaults.cluster, old);
    let mut found = find_violations(&policy, defaults.cluster, new);
    found.retain(|violation| !before.contains(violation));
    if found.is_empty() {
        return Ok(None);
    }
    fail_or_warn(to_fault("the instance policy does not allow this", defaults, &found), ignored)
}

fn fail_or_warn(fault: Fault, ignored: bool) -> Result<Option<String>, Fault> {
    if ignored { Ok(Some(format!(" - WARNING: {fault}"))) } else { Err(fault) }
}

/// Checks that the group is connected to all networks of an incoming instance.
pub(crate) fn check_networks(
    state: &ClusterState,
    defaults: Defaults<'_>,
    instance: &Instance,
) -> Result<(), Fault> {
    let mut networks = instance.nics.iter().filter_map(|nic| state.networks.get(&nic.network?));
    let unconnected = networks.find(|network| defaults.connection(network.uuid).is_none());
    let Some(network) = unconnected else { return Ok(()) };
    Err(wrong_state(format!(
        "instance {} uses network {}, which is not connected to node group {}; connect it with \
         `gnt-network connect`",
        instance.name,
        network.name,
        group_name(defaults)
    )))
}

/// A warning that names the instances that only the new policy forbids. They are not changed.
pub(crate) fn new_violations_warning<'a>(
    instances: impl Iterator<Item = (&'a Instance, &'a InstancePolicy, &'a InstancePolicy)>,
    cluster: &Cluster,
) -> Option<String> {
    let violates = |policy, instance| !find_violations(policy, cluster, instance).is_empty();
    let found = instances.filter(|(instance, old, new)| {
        old != new && violates(new, instance) && !violates(old, instance)
    });
    let names = format_names(found.map(|(instance, ..)| &instance.name))?;
    Some(format!(
        " - WARNING: After the ipolicy change the following instances violate them: {names}"
    ))
}

/// Checks the networks and the policy for an instance that moves to a node in another group. Moves
/// within a group are not checked: a failover must not depend on a policy that has become stricter.
/// With `ignored`, a policy violation is returned as a warning.
pub(crate) fn check_new_group(
    state: &ClusterState,
    source: &Node,
    target: &Node,
    instance: &Instance,
    ignored: bool,
) -> Result<Option<String>, Fault> {
    if source.group == target.group {
        return Ok(None);
    }
    let defaults = guest::defaults(state, target.uuid)?;
    check_networks(state, defaults, instance)?;
    let found = find_violations(&defaults.policy(), defaults.cluster, instance);
    if found.is_empty() {
        return Ok(None);
    }
    let group = group_name(defaults);
    let text = format!("Instance does not meet target node group's ({group}) instance policy");
    fail_or_warn(to_fault(&text, defaults, &found), ignored)
}

/// Lists the ways in which an instance violates a policy.
pub(crate) fn find_violations(
    policy: &InstancePolicy,
    cluster: &Cluster,
    instance: &Instance,
) -> Vec<PolicyViolation> {
    let beparams = instance.beparams.apply_to(&cluster.beparams);
    // With exclusive storage, the actual spindles of the disks count instead of `spindle_use`.
    let spindles = instance.disks.iter().filter_map(|disk| disk.location.spindles());
    policy.violations(&InstanceResources {
        memory_size: beparams.maxmem.into(),
        cpu_count: beparams.vcpus.into(),
        nic_count: instance.nics.len() as u64,
        spindle_use: spindles.reduce(u32::saturating_add).unwrap_or(beparams.spindle_use).into(),
        disk_sizes: instance
            .disks
            .iter()
            .filter(|disk| !disk.is_firmware())
            .map(|disk| disk.size.0)
            .collect(),
        template: instance.disk_template,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gantry_model::config::{DiskLocation, DiskTemplate};
    use gantry_model::ids::GroupUuid;
    use gantry_model::opcodes::{InstanceFailover, OpCode};
    use uuid::Uuid;

    use super::*;
    use crate::fixture::Fixture;
    use crate::samples::{create, failover, migrate, with_mirrored};

    // covers: P2 P6 P7
    #[test]
    fn policy_violation_is_rejected_unless_ignored() {
        let mut fixture = Fixture::new();
        let cluster = Arc::make_mut(fixture.state.cluster.as_mut().expect("there is one"));
        cluster.policy = InstancePolicy::new(vec![DiskTemplate::Diskless]);
        let text = "Instance allocation to group default violates policy: Disk template file is \
                    not allowed (allowed templates: diskless), nic-count value 0 is not in range \
                    [1, 8], disk-size/1 value 512 is not in range [1024, 1048576]"
            .to_owned();
        assert_eq!(fixture.check_error(create()), (FaultCode::PolicyViolation, text));
        fixture.run(InstanceCreate { ignore_ipolicy: true, ..create() });
    }

    // covers: D103
    #[test]
    fn the_spindles_of_all_disks_count_instead_of_the_estimate() {
        let mut fixture = Fixture::new();
        fixture.run(create());
        let mut instance =
            Instance::clone(fixture.state.instances.values().next().expect("created"));
        let cluster = fixture.state.cluster.as_ref().expect("there is one");
        let policy = InstancePolicy::new(vec![instance.disk_template]);
        let mut violations_with = |spindles| {
            for disk in &mut instance.disks {
                let group = "vg".into();
                let name = "lv".into();
                disk.location = DiskLocation::Plain { group, name, stripes: 1, spindles };
            }
            join_violations(&find_violations(&policy, cluster, &instance))
        };
        assert!(
            !violations_with(None).contains("spindle")
                && !violations_with(Some(6)).contains("spindle")
        );
        assert!(violations_with(Some(7)).contains("spindle-use value 14 is not in range [1, 12]"));
    }

    // covers: P7 S87
    #[test]
    fn policy_applies_to_moves_between_groups_but_not_within_a_group() {
        let mut fixture = with_mirrored();
        fixture.change_cluster(|cluster| {
            cluster.policy = InstancePolicy::new(vec![DiskTemplate::Diskless]);
        });
        for op in [OpCode::from(failover()), migrate().into()] {
            assert!(fixture.check(&op).is_ok(), "{op:?}");
        }
        fixture.change_node(3, |node| node.group = GroupUuid(Uuid::from_u128(7)));
        for op in [OpCode::from(failover()), migrate().into()] {
            let text = fixture.check_error(op).1;
            assert!(text.starts_with("Instance does not meet target node group's"), "{text}");
        }
        fixture.run(InstanceFailover { ignore_ipolicy: true, ..failover() });
    }
}
