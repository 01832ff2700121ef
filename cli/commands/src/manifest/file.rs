//! Reads a manifest, and says where in its file an error is.

use std::io::Read as _;
use std::path::Path;

use gantry_api::Manifest;
use gantry_framework::error::CommandError;
use gantry_manifest::InputError;
use serde_saphyr::granit_parser::{Event, Parser};
use serde_saphyr::{Options, UserMessageFormatter};

/// Maximum size of a file. 20,000 instances need a quarter of it.
const FILE_BYTES_MAX: u64 = 32 << 20;

pub(super) struct ManifestFile {
    /// As the user has named it.
    label: String,
    text: String,
    pub(super) manifest: Manifest,
}

impl ManifestFile {
    /// Reads YAML or JSON. The path `-` means standard input.
    pub(super) fn read(path: &Path) -> Result<Self, CommandError> {
        let label = path.display().to_string();
        let text = read_text(path)
            .map_err(|error| CommandError::argument(format!("cannot read {label}: {error}")))?;
        Self::parse(label, text)
    }

    fn parse(label: String, text: String) -> Result<Self, CommandError> {
        let mut options = Options::default();
        options.with_snippet = false;
        if let Some(budget) = &mut options.budget {
            // The size of the file limits these. One anchor for all instances is a usual case.
            (budget.max_events, budget.max_nodes) = (usize::MAX, usize::MAX);
            budget.enforce_alias_anchor_ratio = false;
        }
        match serde_saphyr::from_str_with_options(&text, options) {
            Ok(manifest) => Ok(Self { label, text, manifest }),
            Err(error) => {
                let (line, column) = error.location().map_or((1, 1), |at| (at.line(), at.column()));
                let message = error.render_with_formatter(&UserMessageFormatter);
                let suffix = format!(" at line {line}, column {column}");
                let problem = message.strip_suffix(&suffix).unwrap_or(&message).to_owned();
                let before = list_fields(&text)
                    .into_iter()
                    .take_while(|field| (field.line, field.column) <= (line, column));
                let mut pointer = before.last().map(|field| field.pointer).unwrap_or_default();
                // The library points to the first key of a block that lacks a field.
                if problem.starts_with("missing field")
                    && let Some((parent, key)) = pointer.rsplit_once('/')
                    && key.parse::<usize>().is_err()
                {
                    pointer = parent.to_owned();
                }
                Err(CommandError::failure(describe(&label, line, &InputError { pointer, problem })))
            }
        }
    }

    /// One error that has a line for each of `errors`.
    pub(super) fn explain(&self, errors: impl IntoIterator<Item = InputError>) -> CommandError {
        let fields = list_fields(&self.text);
        let lines = errors.into_iter().map(|error| {
            // A field that is missing or comes from an alias has the line of what contains it.
            let contains = |field: &&Field| {
                let rest = error.pointer.strip_prefix(&field.pointer);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            };
            match fields.iter().filter(contains).max_by_key(|field| field.pointer.len()) {
                Some(field) => describe(&self.label, field.line, &error),
                None => format!("{}: {}", self.label, error.problem),
            }
        });
        CommandError::failure(Vec::from_iter(lines).join("\n")).hint("nothing was changed")
    }
}

fn read_text(path: &Path) -> std::io::Result<String> {
    let source: Box<dyn std::io::Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    let mut text = String::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)? as u64 > FILE_BYTES_MAX {
        return Err(std::io::Error::other(format!(
            "it has more than {} MiB",
            FILE_BYTES_MAX >> 20
        )));
    }
    Ok(text)
}

/// Writes an error as compilers do: `site.yaml:12: instances[0].vcpus: ...`.
fn describe(label: &str, line: u64, error: &InputError) -> String {
    let mut field = String::new();
    for segment in error.pointer.split('/').skip(1) {
        match segment.parse::<usize>() {
            Ok(index) => field.push_str(&format!("[{index}]")),
            Err(_) => field.push_str(&format!(".{segment}")),
        }
    }
    match field.strip_prefix('.') {
        Some(field) => format!("{label}:{line}: {field}: {}", error.problem),
        None => format!("{label}:{line}: {}", error.problem),
    }
}

/// The start of a key, or of an item of a list.
struct Field {
    pointer: String,
    line: u64,
    column: u64,
}

/// A map or a list whose end has not been read yet.
struct Open {
    pointer: String,
    is_map: bool,
    /// The items so far. In a map, keys and values both count.
    n_nodes: usize,
    /// The pointer to the current item.
    current: String,
}

/// Lists the fields of a document in their order, up to a syntax error.
fn list_fields(text: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    let mut open: Vec<Open> = Vec::new();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let key = match &event {
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                open.pop();
                continue;
            }
            Event::Scalar { value, .. } => value.to_string(),
            Event::MappingStart { .. } | Event::SequenceStart { .. } | Event::Alias { .. } => {
                String::new()
            }
            _ => continue,
        };
        if let Some(parent) = open.last_mut() {
            if !parent.is_map || parent.n_nodes % 2 == 0 {
                let segment = if parent.is_map { key } else { parent.n_nodes.to_string() };
                parent.current = gantry_manifest::blame::child(&parent.pointer, &segment);
                let (line, column) = (span.start.line() as u64, span.start.col() as u64 + 1);
                fields.push(Field { pointer: parent.current.clone(), line, column });
            }
            parent.n_nodes += 1;
        }
        if let Event::MappingStart { .. } | Event::SequenceStart { .. } = event {
            let pointer = open.last().map(|parent| parent.current.clone()).unwrap_or_default();
            let is_map = matches!(event, Event::MappingStart { .. });
            open.push(Open { pointer, is_map, n_nodes: 0, current: String::new() });
        }
    }
    fields
}
