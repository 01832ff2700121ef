//! Finds the field of a description that an error of the master is about. The master knows only
//! opcodes, so this goes by its words.

use gantry_model::config::images::image_name_of;
use serde_json::Value;

/// The words with which the master refers to fields that have another name here.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("vcpus", &["cpu", "cpus", "cpu-count", "failcpu"]),
    ("memory_mib", &["memory", "maxmem", "minmem", "memory-size", "failmem"]),
    ("size_mib", &["disk-size", "size", "of disk", "faildisk", "shrink"]),
    ("node", &["pnode", "target_node"]),
    ("secondary_node", &["snode"]),
    ("group", &["group_name"]),
    ("name", &["snapshot_name"]),
    ("location", &["place"]),
    ("ssh_keys", &["ssh-keys"]),
    ("user_data", &["user-data"]),
    ("rule_sets", &["firewall"]),
    ("add_tags", &["tag"]),
    ("tags", &["tag"]),
    // An error about the port also names the instance that has it.
    ("port", &["port"]),
    ("timeout_s", &["timeout"]),
    ("project", &["set project"]),
];

/// The JSON pointer to the field of `body` that `message` mentions, if it mentions any.
#[must_use]
pub fn find_field(body: &Value, message: &str) -> Option<String> {
    let mut fields = Vec::new();
    collect_fields(String::new(), body, &mut fields);
    // A list of the alternatives often follows the semicolon.
    let text = message.split(';').next().unwrap_or_default().to_lowercase();
    let scored =
        fields.into_iter().rev().map(|(pointer, value)| (score(&text, &pointer, value), pointer));
    let best = scored.filter(|(score, _)| *score > 0).max_by_key(|(score, _)| *score);
    best.map(|(_, pointer)| pointer)
}

/// How strongly `text` points to a field; 0 if it does not.
fn score(text: &str, pointer: &str, value: &Value) -> u8 {
    let key = pointer.rsplit('/').next().unwrap_or_default();
    let mut synonyms =
        SYNONYMS.iter().filter(|(field, _)| *field == key).flat_map(|(_, words)| *words);
    let has_synonym = synonyms.any(|word| mentions(text, word));
    let has_key = key.parse::<usize>().is_err() && mentions(text, key);
    let has_value =
        value.as_str().is_some_and(|value| mentions(text, image_name_of(value).unwrap_or(value)));
    match pointer {
        _ if is_other_device(text, pointer) => 0,
        _ if has_synonym => 5,
        // More than the names of its disks and interfaces get for the word alone.
        "/name" if has_key && has_value => 3,
        // Most errors name the object, its project or its node in passing.
        "/name" | "/project" | "/node" => u8::from(has_key && has_value),
        _ => 2 * (u8::from(has_key) + u8::from(has_value)),
    }
}

/// Whether `text` names a disk or an interface by its index, and `pointer` is in another one.
fn is_other_device(text: &str, pointer: &str) -> bool {
    let devices = [("/disks/", "disk "), ("/disks/", "disk-size/"), ("/interfaces/", "interface ")];
    let index_at =
        |text: &str| text.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u32>().ok();
    devices.into_iter().any(|(list, phrase)| {
        let own = pointer.strip_prefix(list).and_then(index_at);
        let named = text.split(phrase).skip(1).find_map(index_at);
        own.zip(named).is_some_and(|(own, named)| own != named)
    })
}

fn mentions(text: &str, word: &str) -> bool {
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    let word = word.to_lowercase();
    !word.is_empty()
        && text.match_indices(&word).any(|(start, _)| {
            !text[..start].ends_with(is_in_word)
                && !text[start + word.len()..].starts_with(is_in_word)
        })
}

fn collect_fields<'a>(pointer: String, value: &'a Value, fields: &mut Vec<(String, &'a Value)>) {
    for (key, field) in value.as_object().into_iter().flatten() {
        collect_fields(child(&pointer, key), field, fields);
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect_fields(child(&pointer, &index.to_string()), item, fields);
    }
    if !value.is_null() {
        fields.push((pointer, value));
    }
}

/// The pointer to `key` in the object at `pointer`.
#[must_use]
pub fn child(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}
