//! Tests of `gantry install` and `gantry uninstall`, each under a temporary `--root`.

use std::fs::{create_dir_all, read, read_link, read_to_string, write};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use crate::harness::{CommandOutput, Session, check_snapshot};

/// The list of installed files, relative to the root.
const RECORD: &str = "usr/local/share/gantry/installed-files";

/// A temporary file system root. The directory does not exist at first.
struct Root {
    _temp_dir: tempfile::TempDir,
    path: PathBuf,
}

impl Root {
    fn new() -> Self {
        let temp_dir = tempfile::tempdir().expect("temporary directory");
        Self { path: temp_dir.path().join("root"), _temp_dir: temp_dir }
    }

    async fn run(&self, command: &str) -> CommandOutput {
        Session::new().run(&format!("gantry {command} --root {}", self.path.display())).await
    }

    async fn with_installation() -> Self {
        let root = Self::new();
        let output = root.run("install").await;
        assert_eq!(output.code.0, 0, "{}", output.stderr);
        root
    }

    /// Creates a file that Gantry did not install.
    fn write(&self, path: &str, text: &str) {
        let path = self.path.join(path);
        create_dir_all(path.parent().expect("below the root")).expect("made");
        write(path, text).expect("written");
    }

    /// Lists all files, relative to the root.
    fn list_files(&self) -> Vec<String> {
        let mut pending = vec![self.path.clone()];
        let mut files = Vec::new();
        while let Some(dir) = pending.pop() {
            for entry in dir.read_dir().expect("a directory") {
                let path = entry.expect("an entry").path();
                if path.is_dir() {
                    pending.push(path);
                } else {
                    let path = path.strip_prefix(&self.path).expect("below the root");
                    files.push(path.display().to_string());
                }
            }
        }
        files
    }
}

#[tokio::test(start_paused = true)]
async fn install_copies_the_program_and_creates_links() {
    let root = Root::with_installation().await;
    let bin = root.path.join("usr/local/bin");
    assert_eq!(read(bin.join("gantry")).expect("there"), read("/bin/true").expect("there"));
    let mode = bin.join("gantry").metadata().expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o755);
    for link in ["hbal", "../sbin/gnt-instance"] {
        let target = bin.join(link).canonicalize().expect("a link to a file");
        assert_eq!(target, bin.join("gantry").canonicalize().expect("there"), "{link}");
    }
    assert_eq!(read_link(bin.join("hbal")).expect("a link"), Path::new("gantry"));
}

#[tokio::test(start_paused = true)]
async fn systemd_unit_matches_snapshot() {
    let root = Root::with_installation().await;
    let unit = root.path.join("usr/local/lib/systemd/system/gantry.service");
    check_snapshot("unit", &read_to_string(unit).expect("there"));
}

#[tokio::test(start_paused = true)]
async fn every_program_and_command_has_a_man_page() {
    let root = Root::with_installation().await;
    let page = |name: &str| {
        let text = read_to_string(root.path.join(format!("usr/local/share/man/man8/{name}.8")));
        text.unwrap_or_else(|error| panic!("{name}: {error}"))
    };
    for name in ["gantry", "gantry-instance-create", "gantry-doctor", "gnt-cluster", "hbal"] {
        let text = page(name);
        assert!(text.contains(".SH SYNOPSIS") && text.contains(".TH"), "{name}: {text}");
    }
    assert!(page("gnt-instance-add").contains("Example: gantry instance add"));
}

#[tokio::test(start_paused = true)]
async fn uninstall_removes_only_the_installed_files() {
    let root = Root::with_installation().await;
    let output = root.run("uninstall").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert!(!root.path.exists());

    let root = Root::new();
    root.write("usr/local/bin/other", "");
    for command in ["install", "uninstall", "uninstall"] {
        let output = root.run(command).await;
        assert_eq!(output.code.0, 0, "{command}: {}", output.stderr);
    }
    assert_eq!(root.list_files(), ["usr/local/bin/other"]);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_removes_obsolete_files() {
    let root = Root::with_installation().await;
    let before = root.list_files();
    let old = "usr/local/share/man/man8/gantry-old.8";
    root.write(old, "");
    let record = read_to_string(root.path.join(RECORD)).expect("there");
    root.write(RECORD, &format!("{record}/{old}\n"));
    let output = root.run("install").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert_eq!(root.list_files(), before);
}

#[tokio::test(start_paused = true)]
async fn foreign_files_are_not_overwritten() {
    let root = Root::new();
    root.write("usr/local/sbin/gnt-node", "Ganeti's");
    let output = root.run("install").await;
    assert_eq!(output.code.0, 1);
    assert!(output.stderr.contains("sbin/gnt-node already exists"), "{}", output.stderr);
    assert_eq!(root.list_files(), ["usr/local/sbin/gnt-node"]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_if_one_directory_cannot_be_written_to() {
    let root = Root::new();
    root.write("usr/local/share", "not a directory");
    let output = root.run("install").await;
    assert_eq!(output.code.0, 1);
    assert!(output.stderr.contains("cannot write to the directory"), "{}", output.stderr);
    assert_eq!(root.list_files(), ["usr/local/share"]);
}

#[tokio::test(start_paused = true)]
async fn an_enabled_service_is_not_removed() {
    let root = Root::with_installation().await;
    let wants = root.path.join("etc/systemd/system/multi-user.target.wants");
    create_dir_all(&wants).expect("made");
    let unit = "/usr/local/lib/systemd/system/gantry.service";
    symlink(unit, wants.join("gantry.service")).expect("a link");
    let before = root.list_files();
    let output = root.run("uninstall").await;
    assert_eq!(output.code.0, 1);
    assert!(output.stderr.contains("systemctl disable --now gantry"), "{}", output.stderr);
    assert_eq!(root.list_files(), before);
}

#[tokio::test(start_paused = true)]
async fn a_record_cannot_make_root_remove_other_files() {
    for listed_path in ["/etc/passwd", "/usr/local/bin/../../../etc/passwd", "/etc/"] {
        let root = Root::new();
        root.write("etc/passwd", "");
        root.write(RECORD, &format!("{listed_path}\n"));
        let output = root.run("uninstall").await;
        assert_eq!(
            output.code.0,
            u8::from(listed_path != "/etc/"),
            "{listed_path}: {}",
            output.stderr
        );
        assert!(root.path.join("etc/passwd").exists(), "{listed_path}");
    }
}
