//! Collects the schemas of all formats in one document and compares it with the lock files.

use std::path::Path;
use std::{fs, io};

use gantry_model::formats::Format;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::compare::compare;

/// The environment variable that, when set to `1`, makes the test rewrite the lock file.
pub(super) const BLESS_VARIABLE: &str = "GANTRY_BLESS";

/// The lock file with the current formats.
pub(super) const CURRENT_FILE: &str = "formats.json";

/// The lock file with the formats of the latest release.
pub(super) const RELEASED_FILE: &str = "released.json";

/// Maximum length of a line in a lock file, in bytes. With it, most fields get their own line.
const LINE_BYTES_MAX: usize = 100;

/// Collects formats.
#[derive(Default)]
pub(super) struct Formats {
    generator: SchemaGenerator,
    formats: Map<String, Value>,
}

impl Formats {
    /// Adds the format of a type.
    pub(super) fn with<T: JsonSchema>(self, name: &str, version: u32) -> Self {
        self.with_all([Format::of::<T>(name, version)])
    }

    pub(super) fn with_all(mut self, formats: impl IntoIterator<Item = Format>) -> Self {
        for Format { name, version, schema, .. } in formats {
            let mut schema = schema(&mut self.generator).to_value();
            strip_annotations(&mut schema);
            let known = self.formats.insert(name, json!({ "version": version, "schema": schema }));
            assert_eq!(known, None, "two formats have the same name");
        }
        self
    }

    /// Returns one document with all formats, in which each named type is defined once.
    pub(super) fn into_document(mut self) -> Value {
        let mut types = self.generator.take_definitions(true);
        types.values_mut().for_each(strip_annotations);
        json!({ "formats": self.formats, "$defs": types })
    }
}

/// Removes titles and descriptions: a better comment does not change a format.
fn strip_annotations(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.remove("title");
    schema.remove("description");
    for (key, value) in schema {
        match (key.as_str(), value) {
            // The keys are field names, which may be the same as a keyword.
            ("properties", Value::Object(named)) => named.values_mut().for_each(strip_annotations),
            ("oneOf" | "anyOf" | "allOf" | "prefixItems", Value::Array(list)) => {
                list.iter_mut().for_each(strip_annotations);
            }
            ("items" | "additionalProperties", value) => strip_annotations(value),
            _ => {}
        }
    }
}

/// Compares `formats` with the lock files in `dir`. With `bless`, updates the current lock file,
/// unless the formats are incompatible with the latest release.
pub(super) fn verify(dir: &Path, formats: &Value, bless: bool) -> Result<(), String> {
    if let Some(released) = read(&dir.join(RELEASED_FILE))? {
        check_released(&released, formats)?;
    }
    let path = dir.join(CURRENT_FILE);
    if read(&path)?.as_ref() == Some(formats) {
        return Ok(());
    }
    let shown = path.display();
    if !bless {
        return Err(format!(
            "the formats differ from {shown}: run this test with {BLESS_VARIABLE}=1 and commit \
             the file"
        ));
    }
    let mut text = String::new();
    write(formats, 0, &mut text);
    text.push('\n');
    fs::write(&path, text).map_err(|error| format!("cannot write {shown}: {error}"))
}

fn read(path: &Path) -> Result<Option<Value>, String> {
    let read_error = |error: io::Error| format!("cannot read {}: {error}", path.display());
    match fs::read(path) {
        Ok(text) => {
            serde_json::from_slice(&text).map(Some).map_err(|error| read_error(error.into()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(read_error(error)),
    }
}

fn check_released(released: &Value, formats: &Value) -> Result<(), String> {
    let released_formats = released["formats"].as_object().expect("a lock has formats");
    for (name, old) in released_formats {
        let version = |format: &Value| format["version"].as_u64().unwrap_or_default();
        let released_version = version(old);
        let current_version = version(&formats["formats"][name]);
        if current_version < released_version {
            return Err(format!(
                "{name} was released with version {released_version}, now it has {current_version}"
            ));
        }
        let changes = compare(released, formats, name);
        if current_version == released_version && !changes.is_empty() {
            let changes: Vec<String> = changes.iter().map(ToString::to_string).collect();
            return Err(format!(
                "{name} is not compatible with the release any more: {}; raise its version (for \
                 what stands in the log: the state level), or make what is added optional by \
                 #[serde(default)]",
                changes.join("; ")
            ));
        }
    }
    Ok(())
}

/// Writes a value on one line if it fits, and its parts on lines of their own otherwise.
fn write(value: &Value, indent: usize, text: &mut String) {
    let column = text.len() - text.rfind('\n').map_or(0, |end| end + 1);
    let one_line = value.to_string();
    let parts: Vec<(String, &Value)> = match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, part)| (format!("{}: ", json!(name)), part)).collect()
        }
        Value::Array(items) => items.iter().map(|part| (String::new(), part)).collect(),
        _ => Vec::new(),
    };
    if parts.is_empty() || column + one_line.len() < LINE_BYTES_MAX {
        text.push_str(&one_line);
        return;
    }
    let (open, close) = if value.is_array() { ('[', ']') } else { ('{', '}') };
    text.push(open);
    for (index, (name, part)) in parts.into_iter().enumerate() {
        text.push_str(if index == 0 { "\n" } else { ",\n" });
        text.push_str(&" ".repeat(indent + 1));
        text.push_str(&name);
        write(part, indent + 1, text);
    }
    text.push('\n');
    text.push_str(&" ".repeat(indent));
    text.push(close);
}
