//! Simulated clusters (`--simulate`).

use crate::description::{AllocPolicy, Description, Group, Node};
use crate::index::GroupIdx;
use crate::limits::{NODES_MAX, SIZE_MAX};
use crate::sizes::parse_size_mib;

/// The specification of a simulated group is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimulationSpecError {
    /// The specification has too few or too many fields.
    #[error(
        "Invalid cluster specification, expected 5 to 7 comma-separated sections (allocation \
         policy, node count, disk size, memory size, number of CPUs, spindles, exclusive storage) \
         but got {n}: '{text}'"
    )]
    FieldCount {
        /// The number of fields.
        n: usize,
        /// The whole specification.
        text: String,
    },
    /// One field is invalid.
    #[error("{name}: cannot read '{text}'")]
    InvalidField {
        /// The name of the field.
        name: &'static str,
        /// The invalid value.
        text: String,
    },
    /// The groups together have more than [`NODES_MAX`] nodes.
    #[error("more than {NODES_MAX} nodes")]
    TooManyNodes,
}

/// Builds a cluster without instances, with one group per specification such as `p,20,8t,64g,16`.
///
/// The fields are the allocation policy, node count, disk space, memory and CPU count, optionally
/// followed by the spindle count and `True` for exclusive storage.
///
/// # Errors
/// [`SimulationSpecError::FieldCount`] or [`SimulationSpecError::InvalidField`] if a specification
/// is malformed, and [`SimulationSpecError::TooManyNodes`] if there are too many nodes.
pub fn simulate_cluster(groups: &[String]) -> Result<Description, SimulationSpecError> {
    let mut description = Description::default();
    for (index, text) in groups.iter().enumerate() {
        let parts: Vec<&str> = text.split(',').collect();
        let &[policy, n_nodes, disk, memory, n_cpus, ref rest @ ..] = parts.as_slice() else {
            return Err(SimulationSpecError::FieldCount { n: parts.len(), text: text.clone() });
        };
        if rest.len() > 2 {
            return Err(SimulationSpecError::FieldCount { n: parts.len(), text: text.clone() });
        }
        let policy = match policy {
            "p" => Some(AllocPolicy::Preferred),
            "a" => Some(AllocPolicy::LastResort),
            "u" => Some(AllocPolicy::Unallocable),
            name => AllocPolicy::from_name(name),
        };
        let invalid =
            |name, text: &str| SimulationSpecError::InvalidField { name, text: text.to_owned() };
        let count = |name, text: &str| {
            let number = text.parse::<i64>().ok().filter(|number| (0..=SIZE_MAX).contains(number));
            number.ok_or_else(|| invalid(name, text))
        };
        let size = |name, text: &str| parse_size_mib(text).map_err(|_| invalid(name, text));
        let alloc_policy = policy.ok_or_else(|| invalid("allocation policy", parts[0]))?;
        let n_nodes = usize::try_from(count("node count", n_nodes)?).unwrap_or(usize::MAX);
        if n_nodes > NODES_MAX.saturating_sub(description.nodes.len()) {
            return Err(SimulationSpecError::TooManyNodes);
        }
        let exclusive_storage = match rest.get(1) {
            None | Some(&"False") => false,
            Some(&"True") => true,
            Some(text) => return Err(invalid("exclusive storage", text)),
        };
        let disk = size("disk size", disk)?;
        let memory = size("memory size", memory)?;
        let node = Node {
            total_memory_mib: crate::cluster::to_f64(memory),
            free_memory_mib: memory,
            total_disk_mib: crate::cluster::to_f64(disk),
            free_disk_mib: disk,
            n_cpus: crate::cluster::to_f64(count("cpu count", n_cpus)?),
            n_own_cpus: 1,
            is_offline: false,
            n_spindles: rest.first().map_or(Ok(1), |text| count("spindles", text))?,
            exclusive_storage,
            ..Node::unknown("", GroupIdx::new(index))
        };
        description.groups.push(Group {
            name: format!("group-{:02}", index + 1),
            uuid: format!("fake-uuid-{:02}", index + 1),
            alloc_policy,
            ..Group::default()
        });
        description.nodes.extend((1..=n_nodes).map(|number| Node {
            name: format!("node-{:02}-{number:03}", index + 1),
            is_master: index == 0 && number == 1,
            ..node.clone()
        }));
    }
    Ok(description)
}
