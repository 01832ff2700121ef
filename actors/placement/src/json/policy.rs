//! Parsing of instance policies from JSON.

use super::{Json, JsonError, Object};
use crate::description::{Bounds, DiskTemplate, Policy, Spec};

fn read_spec(object: &Object<'_>) -> Result<Spec, JsonError> {
    Ok(Spec {
        memory_mib: object.count("memory-size")?,
        n_cpus: object.count("cpu-count")?,
        disk_mib: object.count("disk-size")?,
        n_disks: object.count("disk-count")?,
        n_nics: object.count("nic-count")?,
        spindle_use: object.count("spindle-use")?,
    })
}

/// Reads the policy of a group or a cluster.
pub(crate) fn read_policy(owner: &Object<'_>) -> Result<Policy, JsonError> {
    let object = owner.object("ipolicy")?;
    let mut bounds = Vec::new();
    for pair in object.list("minmax")? {
        let pair = Object::new("invalid bounds of a policy", pair)?;
        bounds.push(Bounds {
            min: read_spec(&pair.object("min")?)?,
            max: read_spec(&pair.object("max")?)?,
        });
    }
    let mut disk_templates = Vec::new();
    for template in object.list("disk-templates")? {
        let template = match template {
            Json::String(name) => DiskTemplate::from_name(name),
            _ => None,
        };
        let unknown = || object.error("disk-templates", "unknown disk template");
        disk_templates.push(template.ok_or_else(unknown)?);
    }
    Ok(Policy {
        bounds,
        std: read_spec(&object.object("std")?)?,
        disk_templates,
        vcpu_ratio: object.size("vcpu-ratio")?,
        spindle_ratio: object.size("spindle-ratio")?,
    })
}
