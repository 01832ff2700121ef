//! Rewrites the other spellings that Ganeti accepts in an opcode to the one that Gantry parses.
//!
//! Whatever is not understood stays as it is, so that parsing reports it with the field's name.

use serde_json::{Map, Value, json};

use crate::config::DiskTemplate;
use crate::config::disks::{ACCESS, PROVIDER};
use crate::sizes::parse_size;

/// The keys of a disk that are not meant for its provider.
const DISK_KEYS: [&str; 10] =
    ["size", "mode", "name", "vg", "metavg", "spindles", "adopt", "dev_type", "uuid", "ext_params"];

/// Gives each new instance in the document of an opcode this disk template, unless it names one.
/// The default depends on the cluster, so the parser cannot know it.
pub fn fill_disk_template(op_id: &str, fields: &mut Map<String, Value>, default: DiskTemplate) {
    let creations = match op_id {
        "OP_INSTANCE_CREATE" => vec![fields],
        "OP_INSTANCE_MULTI_ALLOC" => {
            items(fields, "instances").filter_map(Value::as_object_mut).collect()
        }
        _ => Vec::new(),
    };
    for creation in creations {
        if creation.get("disk_template").is_none_or(Value::is_null) {
            creation.insert("disk_template".to_owned(), json!(default));
        }
    }
}

pub(super) fn normalize(op_id: &str, fields: &mut Map<String, Value>) {
    let is_modification = op_id == "OP_INSTANCE_SET_PARAMS";
    // Ganeti 3.0 has this field; since 3.1, `hotplug` has its meaning.
    if is_modification && fields.remove("hotplug_if_possible") == Some(Value::Bool(true)) {
        fields.insert("hotplug".to_owned(), Value::Bool(true));
    }
    for name in ["memory", "minmem", "maxmem"] {
        convert_size(fields.get_mut("beparams").and_then(|params| params.get_mut(name)));
    }
    for entry in items(fields, "disks") {
        // A change is a list that ends with the values.
        let values = match entry {
            Value::Array(change) => change.last_mut(),
            values => Some(values),
        };
        if let Some(Value::Object(values)) = values {
            convert_size(values.get_mut("size"));
            nest_provider_parameters(values, is_modification);
        }
    }
}

fn items<'a>(
    fields: &'a mut Map<String, Value>,
    name: &str,
) -> impl Iterator<Item = &'a mut Value> {
    fields.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten()
}

fn convert_size(value: Option<&mut Value>) {
    if let Some(value) = value
        && let Some(text) = value.as_str()
        && let Ok(mib) = text.parse::<u64>().or_else(|_| parse_size(text).map(|size| size.0))
    {
        *value = mib.into();
    }
}

/// Ganeti has the parameters of a provider next to the size of the disk.
fn nest_provider_parameters(values: &mut Map<String, Value>, may_inherit_provider: bool) {
    if values.contains_key("ext_params") {
        return;
    }
    let has_provider = may_inherit_provider || values.contains_key(PROVIDER);
    let mut parameters = Map::new();
    values.retain(|key, value| {
        let is_parameter = key == ACCESS || (has_provider && !DISK_KEYS.contains(&key.as_str()));
        if is_parameter {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            parameters.insert(key.clone(), text.into());
        }
        !is_parameter
    });
    if !parameters.is_empty() {
        values.insert("ext_params".to_owned(), parameters.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::opcodes::OpRequest;

    fn parse(op_id: &str, mut fields: Value) -> OpRequest {
        fields["OP_ID"] = json!(op_id);
        fields["instance_name"] = json!("web1");
        fill_disk_template(op_id, fields.as_object_mut().expect("an object"), DiskTemplate::Ext);
        OpRequest::from_ganeti(&fields).expect("valid")
    }

    #[test]
    fn a_creation_may_have_units_and_flat_provider_parameters() {
        let theirs = json!({
            "disks": [{ "size": "1G", "provider": "zfs", "copies": 2 }],
            "beparams": { "memory": "2G" },
        });
        let ours = json!({
            "disk_template": "ext",
            "disks": [{ "size": 1024, "ext_params": { "provider": "zfs", "copies": "2" } }],
            "beparams": { "memory": 2048 },
        });
        assert_eq!(parse("OP_INSTANCE_CREATE", theirs), parse("OP_INSTANCE_CREATE", ours));
    }

    #[test]
    fn a_modification_may_have_sizes_as_text() {
        let change = |size: Value| {
            let fields =
                json!({ "disks": [["add", { "size": size }]], "beparams": { "maxmem": size } });
            parse("OP_INSTANCE_SET_PARAMS", fields)
        };
        assert_eq!(change(json!("1G")), change(json!(1024)));
        assert_eq!(change(json!("130")), change(json!(130)));
    }
}
