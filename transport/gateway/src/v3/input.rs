//! Parses the bodies of requests, and finds the field that an error is about.

use gantry_api as api;
use gantry_model::accounts::PASSWORD_LENGTHS;
use gantry_model::config::images::image_name_of;
use gantry_model::params::PrivateParams;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

use crate::response::{ApiError, ApiResult};
use crate::submit;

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

/// The body of a request that takes none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoBody {}

pub(crate) fn parse_body<B: DeserializeOwned>(body: &Value) -> ApiResult<B> {
    serde_path_to_error::deserialize(submit::body_fields(body)?).map_err(|error| {
        let mut pointer = String::new();
        for segment in error.path() {
            pointer = match segment {
                Segment::Seq { index } => child(&pointer, &index.to_string()),
                key => child(&pointer, &key.to_string()),
            };
        }
        let problem = error.inner().to_string();
        match problem.strip_prefix("missing field ") {
            Some(field) => {
                ApiError::invalid(&child(&pointer, field.trim_matches('`')), "it is required")
            }
            None => ApiError::invalid(&pointer, problem),
        }
    })
}

/// Parses the text at `pointer` into a name, an address or a word of the cluster.
pub(super) fn parse<T: DeserializeOwned>(pointer: &str, text: &str) -> ApiResult<T> {
    serde_json::from_value(text.into()).map_err(|error| ApiError::invalid(pointer, error))
}

pub(super) fn parse_optional<T: DeserializeOwned>(
    pointer: &str,
    text: Option<String>,
) -> ApiResult<Option<T>> {
    text.map(|text| parse(pointer, &text)).transpose()
}

pub(super) fn parse_list<T: DeserializeOwned, C: FromIterator<T>>(
    pointer: &str,
    texts: &[String],
) -> ApiResult<C> {
    texts
        .iter()
        .enumerate()
        .map(|(index, text)| parse(&format!("{pointer}/{index}"), text))
        .collect()
}

pub(super) fn non_empty(changes: api::Parameters) -> Option<api::Parameters> {
    (!changes.is_empty()).then_some(changes)
}

/// Collects those secrets that were given.
pub(super) fn secrets<'a>(
    values: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> PrivateParams {
    values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

pub(super) fn check_password(pointer: &str, password: &str) -> ApiResult<()> {
    if PASSWORD_LENGTHS.contains(&password.chars().count()) {
        return Ok(());
    }
    let (min, max) = PASSWORD_LENGTHS.into_inner();
    Err(ApiError::invalid(pointer, format!("it must have {min} to {max} characters")))
}

/// Adds the field of `body` that an error of the master mentions. The master knows only opcodes, so
/// this goes by its words; an error that mentions no field gets no pointer.
pub(super) fn blame(body: &Value, mut error: ApiError) -> ApiError {
    let is_about_input = matches!(error.status.as_u16(), 400 | 403 | 404 | 409);
    if error.pointer.is_some() || !is_about_input {
        return error;
    }
    if error.code == "already_exists" && body["name"].is_string() {
        return error.at("/name");
    }
    let mut fields = Vec::new();
    collect_fields(String::new(), body, &mut fields);
    // A list of the alternatives often follows the semicolon.
    let text = error.text.split(';').next().unwrap_or_default().to_lowercase();
    let scored =
        fields.into_iter().rev().map(|(pointer, value)| (score(&text, &pointer, value), pointer));
    let best = scored.filter(|(score, _)| *score > 0).max_by_key(|(score, _)| *score);
    let only_field = body
        .as_object()
        .filter(|fields| fields.len() == 1 && error.status == StatusCode::BAD_REQUEST);
    let only_field = only_field.and_then(|fields| fields.keys().next()).map(|key| child("", key));
    let Some(pointer) = best.map(|(_, pointer)| pointer).or(only_field) else { return error };
    // Status 404 is for the object in the path.
    if error.status == StatusCode::NOT_FOUND {
        error.status = StatusCode::BAD_REQUEST;
    }
    error.at(&pointer)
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

fn child(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}
