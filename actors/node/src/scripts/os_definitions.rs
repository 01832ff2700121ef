//! Reads OS definitions from disk; see ganeti-os-interface(7).

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use gantry_host::may_execute;
use gantry_model::config::os::{
    API_VERSIONS, API_WITH_PARAMETERS, API_WITH_VARIANTS, OsDefinition,
};
use gantry_wire::ErrorChain;

/// The maximum number of definitions that are read, and the size limit of a list file. Everything
/// goes into one answer to the master, and real lists have only a few lines.
const DEFINITIONS_MAX: usize = 256;
const LIST_BYTES_MAX: u64 = 16 * 1024;

/// Why a definition cannot be used.
#[derive(Debug, thiserror::Error)]
enum DefinitionError {
    #[error("{file} is missing")]
    MissingFile { file: &'static str },
    #[error("{file} cannot be read")]
    Unreadable { file: &'static str, source: io::Error },
    #[error("{file} is not a file of at most {LIST_BYTES_MAX} bytes")]
    NotASmallFile { file: &'static str },
    #[error("ganeti_api_version has {line:?} instead of a number")]
    InvalidVersion { line: String },
    #[error("ganeti_api_version has none of the versions {API_VERSIONS:?}")]
    NoCommonVersion,
    #[error("script {script} is missing or not executable")]
    MissingScript { script: &'static str },
}

/// Reads all definitions, ordered by search path and then by name. Blocks.
pub(crate) fn read_all(search_path: &[PathBuf]) -> Vec<OsDefinition> {
    let list_entries = |parent: &PathBuf| {
        let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| !name.starts_with('.')).collect();
        names.sort();
        names.into_iter().map(|name| (parent.join(&name), name)).collect::<Vec<_>>()
    };
    let dirs = search_path.iter().flat_map(list_entries).filter(|(dir, _)| dir.is_dir());
    let read = |(dir, name): (PathBuf, String)| {
        let path = dir.display().to_string();
        let mut definition = OsDefinition { name, path, trusted: true, ..OsDefinition::default() };
        definition.problem = read_definition(&dir, &mut definition)
            .err()
            .map(|error| ErrorChain(&error).to_string());
        definition
    };
    dirs.take(DEFINITIONS_MAX).map(read).collect()
}

fn read_definition(dir: &Path, definition: &mut OsDefinition) -> Result<(), DefinitionError> {
    let required = |file| read_list_file(dir, file)?.ok_or(DefinitionError::MissingFile { file });
    let number = |line: &String| {
        line.parse().map_err(|_| DefinitionError::InvalidVersion { line: line.clone() })
    };
    definition.api_versions =
        required("ganeti_api_version")?.iter().map(number).collect::<Result<_, _>>()?;
    let version = definition.api_version();
    if version == 0 {
        return Err(DefinitionError::NoCommonVersion);
    }
    definition.trusted = !dir.join("create_untrusted").exists();
    let create = if definition.trusted { "create" } else { "create_untrusted" };
    let verify = (version >= API_WITH_PARAMETERS).then_some("verify");
    let mut scripts = [create, "export", "import", "rename"].into_iter().chain(verify);
    if let Some(script) = scripts.find(|script| !may_execute(&dir.join(script))) {
        return Err(DefinitionError::MissingScript { script });
    }
    if version >= API_WITH_VARIANTS {
        definition.variants = read_list_file(dir, "variants.list")?.unwrap_or_default();
    }
    if version >= API_WITH_PARAMETERS {
        let parameter = |line: &String| {
            let (name, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            (name.to_owned(), text.trim_start().to_owned())
        };
        definition.parameters = required("parameters.list")?.iter().map(parameter).collect();
    }
    Ok(())
}

/// Reads a list file without its empty lines and comments; `None` if the file does not exist.
fn read_list_file(dir: &Path, file: &'static str) -> Result<Option<Vec<String>>, DefinitionError> {
    let path = dir.join(file);
    let mut text = String::new();
    let unreadable = |source| DefinitionError::Unreadable { file, source };
    match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error)),
        Ok(metadata) if metadata.is_file() && metadata.len() <= LIST_BYTES_MAX => {}
        Ok(_) => return Err(DefinitionError::NotASmallFile { file }),
    }
    std::fs::File::open(path)
        .and_then(|mut opened| opened.read_to_string(&mut text))
        .map_err(unreadable)?;
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(Some(lines.map(str::to_owned).collect()))
}
