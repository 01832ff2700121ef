//! Keeps cycles out of the modules of the crates that are arranged by subject.
//!
//! At every level, the modules of one folder must not use each other in a circle. A module and its
//! own submodules may use each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The path of a module from its crate's root.
type Module = Vec<String>;

/// The modules that each module uses. Both are in one folder.
type Graph = BTreeMap<Module, BTreeSet<Module>>;

/// Reads the code of each module below `dir`, without comments and tests.
fn read_modules(dir: &Path, parent: &[String], modules: &mut BTreeMap<Module, String>) {
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().and_then(|name| name.to_str()).expect("a name");
        if name.ends_with("tests") || name == "model_check" {
            continue;
        }
        let mut module = parent.to_vec();
        module.extend((name != "mod" && name != "lib").then(|| name.to_owned()));
        if path.is_dir() {
            read_modules(&path, &module, modules);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let code = text.lines().take_while(|line| *line != "mod tests {");
            let code = code.filter(|line| !line.trim_start().starts_with("//"));
            modules.insert(module, code.collect::<Vec<_>>().join("\n"));
        }
    }
}

/// Reads the path or the use tree at the start of `text`, and returns the text after it.
fn read_paths<'a>(text: &'a str, mut path: Module, paths: &mut Vec<Module>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = read_paths(rest, path.clone(), paths);
            let (alias, after) = rest.split_at(rest.find([',', '}']).expect("a closing brace"));
            assert!(!alias.contains('{'), "cannot read {text}");
            match after.strip_prefix(',') {
                Some(next) => rest = next,
                None => return &after[1..],
            }
        }
    }
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    match &text[..end] {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        name => path.push(name.to_owned()),
    }
    match text[end..].strip_prefix("::") {
        Some(rest) => read_paths(rest, path, paths),
        None => {
            paths.push(path);
            &text[end..]
        }
    }
}

fn build_graph(modules: &BTreeMap<Module, String>) -> Graph {
    let mut graph = Graph::new();
    for (module, code) in modules {
        let mut paths = Vec::new();
        for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
            let before = &code[..start];
            if !before.ends_with("::") && !before.ends_with("pub(in ") {
                read_paths(&code[start..], module.clone(), &mut paths);
            }
        }
        for path in paths {
            let Some(depth) = module.iter().zip(&path).position(|(own, used)| own != used) else {
                continue;
            };
            if modules.contains_key(&path[..=depth]) {
                graph.entry(module[..=depth].to_vec()).or_default().insert(path[..=depth].to_vec());
            }
        }
    }
    graph
}

/// Returns each use that is part of a cycle.
fn find_cycles(graph: &Graph) -> Vec<String> {
    let reaches = |from: &Module, to: &Module| {
        let mut seen = BTreeSet::new();
        let mut pending = vec![from];
        while let Some(module) = pending.pop() {
            if seen.insert(module) {
                pending.extend(graph.get(module).into_iter().flatten());
            }
        }
        seen.contains(to)
    };
    let uses = graph.iter().flat_map(|(user, all)| all.iter().map(move |used| (user, used)));
    uses.filter(|(user, used)| reaches(used, user))
        .map(|(user, used)| format!("{} uses {}", user.join("::"), used.join("::")))
        .collect()
}

#[test]
fn the_modules_of_node_and_engine_have_no_cycles() {
    for source in ["../actors/node/src", "../actors/engine/src"] {
        let mut modules = BTreeMap::new();
        read_modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join(source), &[], &mut modules);
        let graph = build_graph(&modules);
        assert!(graph.len() > 20, "the imports of {source} were not found");
        let cycles = find_cycles(&graph);
        assert!(cycles.is_empty(), "{source} has cycles:\n{}", cycles.join("\n"));
    }
}

#[test]
fn a_cycle_through_a_submodule_is_found() {
    let modules = [
        ("a", "use crate::{c as other, b::{Item, Second}};"),
        ("b", ""),
        ("b::inner", "fn f() { super::super::a::g() }"),
        ("c", ""),
    ];
    let modules =
        modules.map(|(path, code)| (path.split("::").map(String::from).collect(), code.to_owned()));
    assert_eq!(find_cycles(&build_graph(&modules.into())), ["a uses b", "b uses a"]);
}
