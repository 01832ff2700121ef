//! Checks the dependencies between our crates against an allowlist. Explain a new dependency in
//! ARCHITECTURE.md before you add it here.

mod cycles;

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::{DependencyKind, MetadataCommand};

/// The workspace crates that each crate may depend on, not counting dev-dependencies.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("gantry-wire", &[]),
    (TASKS_CRATE, &[]),
    ("gantry-model", &["gantry-wire"]),
    ("gantry-engine", &["gantry-model", "gantry-wire"]),
    ("gantry-placement", &[]),
    ("gantry-link", &["gantry-wire"]),
    ("gantry-runtime", &["gantry-link", "gantry-wire"]),
    ("gantry-host", &[]),
    ("gantry-http", &[]),
    // The API must not change with an internal type.
    ("gantry-api", &[]),
    ("gantry-replay", &["gantry-host"]),
    // These two drive the program from outside.
    ("gantry-lab", &[]),
    ("gantry-xtask", &[]),
    ("gantry-hv", &["gantry-model", "gantry-host", "gantry-wire"]),
    ("gantry-storage", &["gantry-model", "gantry-host", "gantry-wire"]),
    ("gantry-backup", &["gantry-wire", "gantry-model", "gantry-host", "gantry-http"]),
    ("gantry-formats", &["gantry-model", "gantry-engine", "gantry-wire"]),
    (
        "gantry-store",
        &[
            "gantry-model",
            "gantry-engine",
            "gantry-formats",
            "gantry-link",
            "gantry-runtime",
            "gantry-wire",
        ],
    ),
    (
        "gantry-ops",
        &["gantry-model", "gantry-engine", "gantry-placement", "gantry-link", "gantry-wire"],
    ),
    (
        "gantry-master",
        &[
            "gantry-model",
            "gantry-engine",
            "gantry-ops",
            "gantry-store",
            "gantry-runtime",
            "gantry-link",
            "gantry-wire",
        ],
    ),
    (
        "gantry-node",
        &[
            "gantry-model",
            "gantry-runtime",
            "gantry-link",
            "gantry-hv",
            "gantry-storage",
            "gantry-backup",
            "gantry-host",
            "gantry-http",
            "gantry-wire",
        ],
    ),
    ("gantry-client", &["gantry-model", "gantry-link", "gantry-wire"]),
    ("gantry-manifest", &["gantry-api", "gantry-model", "gantry-client", "gantry-wire"]),
    (
        "gantry-gateway",
        &[
            "gantry-api",
            "gantry-manifest",
            "gantry-model",
            "gantry-client",
            "gantry-http",
            "gantry-wire",
        ],
    ),
    (
        "gantry-adopt",
        &[
            "gantry-client",
            "gantry-daemon",
            "gantry-engine",
            "gantry-framework",
            "gantry-host",
            "gantry-hv",
            "gantry-model",
            "gantry-ops",
            "gantry-storage",
            "gantry-wire",
        ],
    ),
    ("gantry-convert", &["gantry-model", "gantry-host", "gantry-storage"]),
    // A program that embeds a node must not compile the commands or the gateway.
    (
        "gantry-daemon",
        &[
            "gantry-model",
            "gantry-engine",
            "gantry-store",
            "gantry-master",
            "gantry-node",
            "gantry-runtime",
            "gantry-link",
            "gantry-client",
            "gantry-hv",
            "gantry-storage",
            "gantry-host",
            "gantry-http",
            "gantry-wire",
        ],
    ),
    (
        "gantry-embed",
        &[
            "gantry-model",
            "gantry-engine",
            "gantry-store",
            "gantry-master",
            "gantry-node",
            "gantry-daemon",
            "gantry-runtime",
            "gantry-link",
            "gantry-client",
            "gantry-hv",
            "gantry-storage",
            "gantry-host",
            "gantry-wire",
        ],
    ),
    (
        "gantry-sim",
        &[
            "gantry-model",
            "gantry-engine",
            "gantry-store",
            "gantry-master",
            "gantry-node",
            "gantry-daemon",
            "gantry-runtime",
            "gantry-link",
            "gantry-hv",
            "gantry-storage",
            "gantry-host",
            "gantry-wire",
        ],
    ),
    // The framework must not depend on any command.
    ("gantry-framework", &["gantry-model", "gantry-client", "gantry-wire"]),
    (
        "gantry-htools",
        &[
            "gantry-api",
            "gantry-model",
            "gantry-client",
            "gantry-framework",
            "gantry-http",
            "gantry-placement",
            "gantry-wire",
        ],
    ),
    (
        "gantry-qualify",
        &["gantry-model", "gantry-client", "gantry-framework", "gantry-host", "gantry-wire"],
    ),
    (
        "gantry-commands",
        &[
            "gantry-api",
            "gantry-manifest",
            "gantry-model",
            "gantry-client",
            "gantry-framework",
            "gantry-htools",
            "gantry-convert",
            "gantry-qualify",
            "gantry-wire",
        ],
    ),
];

/// The replacement for `tokio::spawn`, which every crate may use.
const TASKS_CRATE: &str = "gantry-tasks";

/// Crates that put everything together, and so may depend on every crate.
const UNRESTRICTED_CRATES: &[&str] = &["gantry", "gantry-tests", "gantry-benches"];

/// External crates that a crate must not depend on.
const BANNED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("gantry-wire", &["tokio", "actix", "quinn", "rand"]),
    ("gantry-model", &["tokio", "actix", "quinn", "rand"]),
    ("gantry-engine", &["tokio", "actix", "quinn", "rand", "rayon"]),
    ("gantry-placement", &["tokio", "actix", "quinn", "rand"]),
    ("gantry-ops", &["tokio", "actix", "actix-rt", "quinn", "rand"]),
    ("gantry-formats", &["tokio", "actix", "openraft", "redb"]),
    ("gantry-link", &["actix", "actix-rt"]),
    ("gantry-client", &["actix", "actix-rt"]),
    ("gantry-framework", &["actix", "actix-rt"]),
    ("gantry-htools", &["actix", "actix-rt"]),
    ("gantry-qualify", &["actix", "actix-rt"]),
    ("gantry-commands", &["actix", "actix-rt"]),
    ("gantry-gateway", &["actix", "actix-rt"]),
    ("gantry-hv", &["actix", "actix-rt"]),
    ("gantry-storage", &["actix", "actix-rt"]),
    ("gantry-backup", &["actix", "actix-rt"]),
    // Sends in actix have no bound and no deadline, so these crates go through `gantry-runtime`.
    ("gantry-store", &["actix", "actix-rt"]),
    ("gantry-master", &["actix", "actix-rt"]),
    ("gantry-node", &["actix", "actix-rt"]),
    ("gantry-daemon", &["actix", "actix-rt"]),
    ("gantry-sim", &["actix", "actix-rt"]),
];

fn read_dependencies() -> BTreeMap<String, Vec<String>> {
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata");
    metadata
        .packages
        .iter()
        .map(|package| {
            let names = package
                .dependencies
                .iter()
                .filter(|dependency| dependency.kind == DependencyKind::Normal)
                .map(|dependency| dependency.name.clone())
                .collect();
            (package.name.to_string(), names)
        })
        .collect()
}

#[test]
fn every_dependency_between_our_crates_is_allowed() {
    let imports = read_dependencies();
    let ours: Vec<&String> = imports.keys().collect();
    let mut violations = Vec::new();
    for (package, names) in &imports {
        if UNRESTRICTED_CRATES.contains(&package.as_str()) {
            continue;
        }
        let allowed = ALLOWED_DEPENDENCIES.iter().find(|(name, _)| name == package);
        let Some((_, allowed)) = allowed else {
            violations.push(format!("{package} is not in the table of this test"));
            continue;
        };
        for name in names.iter().filter(|name| ours.contains(name) && *name != TASKS_CRATE) {
            if !allowed.contains(&name.as_str()) {
                violations.push(format!("{package} must not depend on {name}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn an_embedder_compiles_neither_the_command_line_nor_the_gateway() {
    let imports = read_dependencies();
    let mut reached = BTreeSet::new();
    let mut pending = vec!["gantry-embed"];
    while let Some(package) = pending.pop() {
        if reached.insert(package) {
            pending.extend(imports.get(package).into_iter().flatten().map(String::as_str));
        }
    }
    assert!(reached.contains("gantry-master"), "indirect dependencies count: {reached:?}");

    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata");
    let folders = ["cli", "transport/gateway"].map(|folder| metadata.workspace_root.join(folder));
    for package in &metadata.packages {
        let name = package.name.to_string();
        let is_unwanted = folders.iter().any(|folder| package.manifest_path.starts_with(folder));
        assert!(!is_unwanted || !reached.contains(name.as_str()), "an embedder compiles {name}");
    }
}

/// The lint `unnameable_types` checks the same within each crate.
#[test]
fn an_embedder_can_name_the_types_that_the_client_and_the_daemon_use() {
    let imports = read_dependencies();
    let exports = include_str!("../../../actors/embed/src/lib.rs");
    for package in ["gantry-embed", "gantry-client", "gantry-runtime", "gantry-daemon"] {
        for name in imports[package].iter().filter_map(|name| name.strip_prefix("gantry-")) {
            // Only private functions send HTTP requests.
            let is_exported = exports.contains(&format!("pub use gantry_{name} as {name};"));
            assert!(is_exported || name == "http", "{package} uses gantry-{name}");
        }
    }
}

#[test]
fn no_crate_depends_on_a_banned_crate() {
    let imports = read_dependencies();
    let mut violations = Vec::new();
    for (package, banned) in BANNED_DEPENDENCIES {
        let names = imports.get(*package).expect("the crate exists");
        for name in banned.iter().filter(|name| names.iter().any(|used| used == *name)) {
            violations.push(format!("{package} must not depend on {name}"));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// The features are the test-only next version, the schemas, the conformance suites and the
/// scripted runner. If another crate enabled them, they would be compiled into the program.
#[test]
fn test_features_are_enabled_only_by_tests() {
    let metadata = MetadataCommand::new().no_deps().exec().expect("the manifests can be read");
    for feature in ["next-version", "schema"] {
        let mut turned_on_by = Vec::new();
        for package in &metadata.packages {
            let has_feature =
                |features: &[String]| features.iter().any(|name| name.contains(feature));
            if package.dependencies.iter().any(|dependency| has_feature(&dependency.features)) {
                turned_on_by.push(package.name.to_string());
            }
            let default = package.features.get("default").cloned().unwrap_or_default();
            assert!(!has_feature(&default), "{} has {feature} by default", package.name);
        }
        assert_eq!(turned_on_by, ["gantry-tests"], "{feature}");
    }

    for package in &metadata.packages {
        let name = &package.name;
        for dependency in &package.dependencies {
            let is_for_tests = dependency.kind == DependencyKind::Development;
            let has_testing = dependency.features.iter().any(|feature| feature == "testing");
            assert!(is_for_tests || !has_testing, "{name} turns on {}/testing", dependency.name);
        }
        for (feature, implied) in &package.features {
            let has_testing = implied.iter().any(|other| other.ends_with("testing"));
            assert!(feature == "testing" || !has_testing, "{name}/{feature} turns on testing");
        }
    }
}
