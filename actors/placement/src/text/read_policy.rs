//! Parser for instance policies in the text format.

use super::fields::{Fields, TextError};
use crate::description::{Bounds, DiskTemplate, Policy, Spec};
use crate::limits::SIZE_MAX;

pub(super) fn read_policy(fields: &Fields<'_>) -> Result<Policy, TextError> {
    let std = read_spec(fields, fields.text(1))?;
    let specs: Vec<&str> = fields.text(2).split(';').filter(|spec| !spec.is_empty()).collect();
    if !specs.len().is_multiple_of(2) {
        return Err(fields.error("a policy has an odd number of lower and upper bounds".into()));
    }
    let mut bounds = Vec::new();
    for pair in specs.chunks(2) {
        bounds.push(Bounds { min: read_spec(fields, pair[0])?, max: read_spec(fields, pair[1])? });
    }
    let mut disk_templates = Vec::new();
    for name in fields.list(3) {
        let template = DiskTemplate::from_name(&name);
        disk_templates.push(
            template.ok_or_else(|| {
                fields.error(format!("unknown disk template in a policy: '{name}'"))
            })?,
        );
    }
    let vcpu_ratio = fields.number(4, "ratio of virtual processors", None)?;
    let spindle_ratio = fields.number(5, "ratio of spindles", None)?;
    Ok(Policy { bounds, std, disk_templates, vcpu_ratio, spindle_ratio })
}

fn read_spec(fields: &Fields<'_>, text: &str) -> Result<Spec, TextError> {
    let is_size = |number: &i64| (0..=SIZE_MAX).contains(number);
    let numbers: Option<Vec<i64>> =
        text.split(',').map(|number| number.parse().ok().filter(is_size)).collect();
    match numbers.as_deref() {
        Some(&[memory_mib, n_cpus, disk_mib, n_disks, n_nics, spindle_use, ..]) => {
            Ok(Spec { memory_mib, n_cpus, disk_mib, n_disks, n_nics, spindle_use })
        }
        _ => Err(fields.error(format!(
            "a policy bound needs six numbers (memory, processors, disk size, disks, interfaces, \
             spindles), not '{text}'"
        ))),
    }
}
