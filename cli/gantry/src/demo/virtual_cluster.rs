//! A demo cluster with any number of nodes, and scripts to stop and start it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use gantry_daemon::DaemonError;
use gantry_model::params::HypervisorKind;

use super::Printer;
use super::cluster::DemoCluster;

/// Options of `cluster init`.
const SETTINGS: [[&str; 2]; 3] = [
    ["--enabled-disk-templates", "file,sharedfile,diskless,fake,fake-mirrored"],
    // All nodes share the memory of this machine.
    ["-B", "memory=128"],
    ["-H", "kvm:user_shutdown=true"],
];

/// The start of every script. It finds a daemon by its command line, as a pid file could be stale.
const PRELUDE: &str = r#"daemon() { pgrep -xf -- "$gantry daemon --state-dir $1"; }"#;

const SCRIPTS: [(&str, &str); 3] = [
    (
        "start-all",
        r#"export MALLOC_ARENA_MAX=1
for node in "$dir"/node*/; do
  node=${node%/}
  daemon "$node" >/dev/null ||
    setsid -f "$gantry" daemon --state-dir "$node" >>"$node.log" 2>&1 </dev/null
done"#,
    ),
    (
        "stop-all",
        r#"for node in "$dir"/node*/; do daemon "${node%/}" | xargs -r kill; done
for node in "$dir"/node*/; do
  while daemon "${node%/}" >/dev/null; do sleep 0.1; done
done"#,
    ),
    (
        "status-all",
        r#"for node in "$dir"/node*/; do
  node=${node%/}
  daemon "$node" >/dev/null && echo "${node##*/} is running" || echo "${node##*/} is stopped"
done"#,
    ),
];

/// Scripts of an OS definition that installs nothing.
const NOOP_OS_SCRIPTS: [(&str, &str); 4] = [
    ("create", "true"),
    ("rename", "true"),
    ("export", r#"cat "$EXPORT_DEVICE""#),
    ("import", r#"dd of="$IMPORT_DEVICE" conv=notrunc status=none"#),
];

/// Creates the cluster and leaves it running. On failure, all its daemons are stopped.
pub(crate) async fn start_virtual_cluster(
    directory: &Path,
    n_nodes: usize,
    print: Printer<'_>,
) -> Result<(), DaemonError> {
    let mut cluster = DemoCluster::set_up(Some(directory), n_nodes)?;
    print(&format!("Starting {n_nodes} node(s) ..."));
    let setup = async {
        let prelude = build_prelude(&cluster)?;
        cluster.init_and_join(HypervisorKind::Fake, SETTINGS.as_flattened(), &mut |_| {}).await?;
        write_scripts(&cluster, n_nodes, &prelude)
            .map_err(DaemonError::context("write the scripts"))
    };
    if let Err(error) = setup.await {
        return cluster.tear_down(print).await.and(Err(error));
    }
    let dir = cluster.directory().display();
    print(&format!("Talk to it:  export GANTRY_STATE_DIR={dir}/node1; gantry node list"));
    print(&format!("Stop it:     {dir}/stop-all"));
    Ok(())
}

fn build_prelude(cluster: &DemoCluster) -> Result<String, DaemonError> {
    // The paths appear unquoted in shell scripts and in a `pgrep` pattern.
    let plain_path = |path: &Path| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
        path.to_str().filter(|text| text.chars().all(is_plain)).map(str::to_owned).ok_or_else(
            || {
                let path = path.display();
                DaemonError::Input(format!(
                    "the path {path} may only have letters, digits and /._-"
                ))
            },
        )
    };
    let gantry = plain_path(cluster.program())?;
    let dir = plain_path(cluster.directory())?;
    Ok(format!("#!/bin/sh\ngantry={gantry} dir={dir}\n{PRELUDE}"))
}

fn write_scripts(cluster: &DemoCluster, n_nodes: usize, prelude: &str) -> std::io::Result<()> {
    let write = |path: &Path, text: String| {
        std::fs::write(path, text)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
    };
    for (name, text) in SCRIPTS {
        write(&cluster.directory().join(name), format!("{prelude}\n{text}\n"))?;
    }
    for node in 1..=n_nodes {
        let dir = cluster.state_dir(node);
        let text = format!("#!/bin/sh\nGANTRY_STATE_DIR={} exec \"$@\"\n", dir.display());
        write(&dir.join("cmd"), text)?;
        let noop = dir.join("os/noop");
        std::fs::create_dir_all(&noop)?;
        std::fs::write(noop.join("ganeti_api_version"), "10\n")?;
        for (name, text) in NOOP_OS_SCRIPTS {
            write(&noop.join(name), format!("#!/bin/sh\n{text}\n"))?;
        }
    }
    Ok(())
}
