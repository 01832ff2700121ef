//! Says in plain words how the configuration changes.
//!
//! A change has the internal name of a field and two JSON values, because it can concern any field
//! of any object.

use gantry_model::config::async_replica::format_interval;
use gantry_model::config::running::PendingChange;
use gantry_model::jobs::plan::PlannedChange;
use gantry_model::units::{MiB, Millis, Timestamp};
use serde_json::{Map, Value};

/// Fields that change as a side effect, and mean nothing to a user.
const BOOKKEEPING: &[&str] = &[
    "capture",
    "ctime",
    "displaced",
    "former_addresses",
    "grants",
    "growth",
    "location",
    "machine",
    "mtime",
    "open_migration",
    "origin",
    "run_epoch",
    "serial",
    "unstopped",
    "uuid",
];

/// Fields that only group others.
const GROUPS: &[&str] = &["be", "beparams", "hv", "hvparams", "kvm", "settings"];

const NAMES: &[(&str, &str)] = &[
    ("admin_state", "wanted state"),
    ("async_replica", "replica"),
    ("cdrom_image_path", "CD"),
    ("disks", "disk"),
    ("ip", "IPv4 address"),
    ("ip6", "IPv6 address"),
    ("loss_max", "max. loss"),
    ("mac", "MAC address"),
    ("maxmem", "memory"),
    ("minmem", "minimum memory"),
    ("ndparams", "node parameter"),
    ("networks", "network connection"),
    ("nic", "interface"),
    ("nics", "interface"),
    ("os", "operating system"),
    ("osparams", "OS parameter"),
    ("osparams_private", "private OS parameter"),
    ("pci_devices", "PCI devices"),
    ("pci_pools", "pool"),
    ("primary", "node"),
    ("rule_sets", "rule set"),
    ("secondary", "secondary node"),
    ("size_mib", "size"),
    ("snapshots", "snapshot"),
    ("vcpus", "CPUs"),
];

/// Times are microseconds since 1970, and no other number is that large.
const EARLIEST_TIME: Timestamp = Timestamp(1_000_000_000_000_000);

/// Returns one line for each difference, such as `CPUs from 1 to 2`, and none for bookkeeping. A
/// line names the object only if all of it is added or removed.
#[must_use]
pub fn describe_change(change: &PlannedChange) -> Vec<String> {
    let PlannedChange { object, field, before, after } = change;
    let path = Vec::from_iter(field.split('.'));
    match (field.as_str(), after) {
        ("", Value::Null) => vec![format!("{object} is removed{}", describe_hardware(before))],
        ("", _) => vec![format!("{object} is added{}", describe_hardware(after))],
        ("deleted", Value::Null) => vec!["it returns from the bin".to_owned()],
        ("deleted", _) => vec!["it goes to the bin".to_owned()],
        // The master has hidden both values.
        _ if before == after => vec![format!("{} is changed", field_name(&path))],
        _ => compare(&path, before, after),
    }
}

/// Says what a guest gets at its next start, such as `memory from 1 GiB to 2 GiB`.
#[must_use]
pub fn describe_pending_change(change: &PendingChange) -> String {
    let path = Vec::from_iter(change.name.split('/'));
    describe_step(&path, &change.running.as_str().into(), &change.configured.as_str().into())
}

/// Names a field, given the parts of a path such as `be/vcpus` or `nics.0.ip`.
#[must_use]
pub fn field_name(path: &[&str]) -> String {
    let is_shown = |part: &&&str| !GROUPS.contains(part) && uuid::Uuid::try_parse(part).is_err();
    let word = |part: &&str| match NAMES.iter().find(|(field, _)| field == part) {
        Some((_, name)) => (*name).to_owned(),
        None => part.replace('_', " "),
    };
    path.iter().filter(is_shown).map(word).collect::<Vec<_>>().join(" ")
}

/// What a new instance gets, or what a removed one had. Empty for other objects.
fn describe_hardware(object: &Value) -> String {
    let (Some(disks), Some(nics)) = (object["disks"].as_array(), object["nics"].as_array()) else {
        return String::new();
    };
    let size = |mib: &Value| mib.as_u64().map(|mib| MiB(mib).in_words());
    let cpus = object["beparams"]["vcpus"].as_u64();
    let cpus = cpus.map(|count| format!("{count} CPU{}", if count == 1 { "" } else { "s" }));
    let memory = size(&object["beparams"]["maxmem"]).map(|size| format!("{size} of memory"));
    let disks = disks.iter().filter_map(|disk| size(&disk["size"]));
    let addresses = nics.iter().flat_map(|nic| [&nic["ip"], &nic["ip6"]]).filter_map(Value::as_str);
    let mut parts = Vec::from_iter(cpus.into_iter().chain(memory));
    parts.extend(disks.map(|size| format!("a disk of {size}")));
    let snapshots = object["snapshots"].as_array().into_iter().flatten();
    parts.extend(
        snapshots.filter_map(|one| Some(format!("the snapshot {}", one["name"].as_str()?))),
    );
    parts.extend(addresses.map(|address| format!("the address {address}")));
    if parts.is_empty() { String::new() } else { format!(", with {}", parts.join(", ")) }
}

fn compare(path: &[&str], before: &Value, after: &Value) -> Vec<String> {
    let is_empty = |value: &Value| value.is_null() || value == "";
    let is_same = before == after || (is_empty(before) && is_empty(after));
    if is_same || is_bookkeeping(path) {
        return Vec::new();
    }
    let last = path.last().copied().unwrap_or_default();
    if let (Some(old), Some(new)) = (as_items(before), as_items(after)) {
        if old.iter().chain(new).all(Value::is_object) {
            return compare_items(path, old, new);
        }
        if last == "tags" {
            return compare_tags(old, new);
        }
    }
    let name = field_name(path);
    let is_item = last.parse::<usize>().is_ok();
    let no_fields = Map::new();
    match (before, after) {
        (Value::Null, Value::Object(_)) if is_item => {
            vec![format!("{name}{} is added", identify_item(after))]
        }
        (Value::Object(_), Value::Null) if is_item => {
            vec![format!("{name}{} is removed", identify_item(before))]
        }
        (Value::Null | Value::Object(_), Value::Null | Value::Object(_)) => {
            let [old, new] = [before, after].map(|value| value.as_object().unwrap_or(&no_fields));
            let keys = old.keys().chain(new.keys().filter(|key| !old.contains_key(*key)));
            // `--memory` sets both.
            let has_one_size = [before, after].iter().all(|all| all["minmem"] == all["maxmem"]);
            keys.filter(|key| *key != "minmem" || !has_one_size)
                .flat_map(|key| compare(&[path, &[key]].concat(), &before[key], &after[key]))
                .collect()
        }
        (Value::Null, _) => vec![format!("{name} set to {}", describe_value(path, after))],
        _ => vec![describe_step(path, before, after)],
    }
}

fn is_bookkeeping(path: &[&str]) -> bool {
    // An OS chooses the names of its parameters.
    let mut own_fields = path.iter().take_while(|part| !part.starts_with("osparams"));
    own_fields.any(|part| BOOKKEEPING.contains(part))
        || matches!(path, ["snapshots", _, "state"] | ["async_replica", "disks", ..])
}

fn describe_step(path: &[&str], before: &Value, after: &Value) -> String {
    let [before, after] = [before, after].map(|value| describe_value(path, value));
    format!("{} from {before} to {after}", field_name(path))
}

fn as_items(value: &Value) -> Option<&[Value]> {
    if value.is_null() { Some(&[]) } else { value.as_array().map(Vec::as_slice) }
}

fn compare_tags(old: &[Value], new: &[Value]) -> Vec<String> {
    let added = new.iter().filter(|tag| !old.contains(tag)).map(|tag| (tag, "added"));
    let removed = old.iter().filter(|tag| !new.contains(tag)).map(|tag| (tag, "removed"));
    let line = |(tag, verb)| format!("tag {} is {verb}", describe_value(&[], tag));
    added.chain(removed).map(line).collect()
}

/// Pairs items by their identity, so that removing the first disk does not seem to change all.
fn compare_items(path: &[&str], old: &[Value], new: &[Value]) -> Vec<String> {
    let identify = |items: &[Value]| -> Vec<Value> {
        let identity = |(index, item): (usize, &Value)| {
            // The copy of a disk has a new UUID, and the first one as its origin.
            let keys = [&item["origin"], &item["uuid"], &item["name"]];
            keys.into_iter().find(|key| !key.is_null()).cloned().unwrap_or(index.into())
        };
        items.iter().enumerate().map(identity).collect()
    };
    let (old_ids, new_ids) = (identify(old), identify(new));
    let compare_at = |index: usize, before: &Value, after: &Value| {
        compare(&[path, &[&index.to_string()]].concat(), before, after)
    };
    let mut lines = Vec::new();
    for (index, id) in old_ids.iter().enumerate() {
        let now = new_ids.iter().position(|other| other == id);
        lines.extend(compare_at(index, &old[index], now.map_or(&Value::Null, |now| &new[now])));
    }
    for (index, _) in new_ids.iter().enumerate().filter(|(_, id)| !old_ids.contains(id)) {
        lines.extend(compare_at(index, &Value::Null, &new[index]));
    }
    lines
}

/// What tells an item from the others in its list, in parentheses.
fn identify_item(item: &Value) -> String {
    let keys = ["name", "size", "size_mib", "ip", "mac"].into_iter();
    let known = keys.filter(|key| !item[key].is_null());
    let parts: Vec<String> = known.map(|key| describe_value(&[key], &item[key])).collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
}

fn describe_value(path: &[&str], value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::Bool(is_so) => if *is_so { "yes" } else { "no" }.to_owned(),
        Value::Number(number) => describe_scalar(path, &number.to_string()),
        Value::String(text) => describe_scalar(path, text),
        Value::Array(items) => {
            items.iter().map(|item| describe_value(path, item)).collect::<Vec<_>>().join(", ")
        }
        Value::Object(fields) => {
            let field = |(key, value): (&String, _)| {
                let value = describe_value(&[path, &[key]].concat(), value);
                format!("{} {value}", field_name(&[key]))
            };
            fields.iter().map(field).collect::<Vec<_>>().join(", ")
        }
    };
    if text.is_empty() { "none".to_owned() } else { text }
}

fn describe_scalar(path: &[&str], text: &str) -> String {
    let field = path.last().copied().unwrap_or_default();
    let is_size =
        ["maxmem", "minmem", "memory", "size"].contains(&field) || field.ends_with("_mib");
    match (field, text.parse::<u64>()) {
        (_, Ok(mib)) if is_size => MiB(mib).in_words(),
        (_, Ok(millis)) if path.ends_with(&["watcher_pause", "time"]) => {
            format!("{} s", Millis(millis).seconds())
        }
        (_, Ok(millis)) if path.starts_with(&["async_replica"]) => format_interval(Millis(millis)),
        (_, Ok(micros)) if micros > EARLIEST_TIME.0 => Timestamp(micros).to_utc_text(),
        ("admin_state", _) if text.eq_ignore_ascii_case("up") => "running".to_owned(),
        ("admin_state", _) if text.eq_ignore_ascii_case("down") => "stopped".to_owned(),
        ("damage", _) => text.replace('_', " "),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::jobs::plan::ChangedObject;
    use serde_json::json;

    use super::*;

    fn describe(field: &str, before: Value, after: Value) -> Vec<String> {
        let object = ChangedObject::Instance("web1".into());
        describe_change(&PlannedChange { object, field: field.into(), before, after })
    }

    #[test]
    fn a_new_instance_is_described_by_its_sizes_and_addresses() {
        let instance = json!({
            "beparams": {"vcpus": 2, "maxmem": 4096},
            "disks": [{"size": 20480}],
            "nics": [{"ip": "192.0.2.7", "ip6": null}],
        });
        let expected = "instance web1 is added, with 2 CPUs, 4 GiB of memory, a disk of 20 GiB, \
                        the address 192.0.2.7";
        assert_eq!(describe("", Value::Null, instance), [expected]);
    }

    #[test]
    fn the_minimum_memory_is_only_named_if_it_differs_from_the_memory() {
        let memory = |min, max| json!({"minmem": min, "maxmem": max});
        let together = describe("beparams", memory(512, 512), memory(2048, 2048));
        assert_eq!(together, ["memory from 512 MiB to 2 GiB"]);
        let apart = describe("beparams", memory(512, 512), memory(256, 512));
        assert_eq!(apart, ["minimum memory from 512 MiB to 256 MiB"]);
    }

    #[test]
    fn removing_the_first_disk_changes_no_other() {
        let [first, second] = [json!({"uuid": "a", "size": 1024}), json!({"uuid": "b", "size": 8})];
        let lines = describe("disks", json!([first, second]), json!([second]));
        assert_eq!(lines, ["disk 0 (1 GiB) is removed"]);
    }

    #[test]
    fn a_disk_that_moves_is_neither_removed_nor_added() {
        let [old, copy] = [json!({"uuid": "a"}), json!({"uuid": "b", "origin": "a"})];
        assert_eq!(describe("disks", json!([old]), json!([copy])), [""; 0]);
    }

    #[test]
    fn a_replica_is_described_without_its_volumes() {
        let replica = json!({"interval": 60_000, "disks": [{"uuid": "a"}]});
        assert_eq!(describe("async_replica", Value::Null, replica), ["replica interval set to 1m"]);
    }

    #[test]
    fn tags_are_added_and_removed_one_by_one() {
        let lines = describe("tags", json!(["a", "b"]), json!(["b", "c"]));
        assert_eq!(lines, ["tag c is added", "tag a is removed"]);
    }

    #[test]
    fn an_os_parameter_is_never_taken_for_bookkeeping() {
        let lines = describe("osparams", json!({}), json!({"serial": "b"}));
        assert_eq!(lines, ["OS parameter serial set to b"]);
    }

    #[test]
    fn a_change_of_a_hidden_value_is_named() {
        let lines = describe("osparams_private.key", json!("hidden"), json!("hidden"));
        assert_eq!(lines, ["private OS parameter key is changed"]);
    }

    #[test]
    fn the_record_of_a_deletion_is_one_line() {
        let record = json!({"name": "web1", "n_lost_nics": 0});
        assert_eq!(describe("deleted", Value::Null, record.clone()), ["it goes to the bin"]);
        assert_eq!(describe("deleted", record, Value::Null), ["it returns from the bin"]);
    }

    #[test]
    fn bookkeeping_is_left_out() {
        assert_eq!(describe("run_epoch", json!(1), json!(2)), [""; 0]);
    }
}
