//! The test fixture: a temporary directory with the input in `in`. `exports` does not exist yet.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use gantry_convert::{ConvertError, Event, Import, ImportOptions, OvfCommand, Source};
use gantry_model::config::exports::ExportConfig;

#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: OvfCommand,
}

pub(crate) struct Fixture {
    root: tempfile::TempDir,
    pub(crate) warnings: Vec<String>,
    pub(crate) changes: Vec<String>,
    pub(crate) options: ImportOptions,
}

/// Two MiB, mostly zeros, with a boot signature.
pub(crate) fn content() -> Vec<u8> {
    let mut bytes = vec![0; 2 << 20];
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    bytes[1_500_000..1_500_005].copy_from_slice(b"hello");
    bytes
}

/// A descriptor in VMware's style, whose first disk is `href`.
pub(crate) fn descriptor(href: &str) -> String {
    format!(
        r#"<Envelope xmlns="urn:o" xmlns:o="urn:o" xmlns:r="urn:r">
        <References><File o:id="f" o:href="{href}"/></References>
        <DiskSection>
          <Disk o:diskId="a" o:fileRef="f" o:capacity="${{size}}"/>
          <Disk o:diskId="b" o:capacity="3" o:capacityAllocationUnits="byte * 2^20"/>
        </DiskSection>
        <DeploymentOptionSection>
          <Configuration o:id="big"/><Configuration o:id="small" o:default="true"/>
        </DeploymentOptionSection>
        <VirtualSystem o:id="Shop"><VirtualHardwareSection>
          <Item o:configuration="small">
            <r:ResourceType>3</r:ResourceType><r:VirtualQuantity>2</r:VirtualQuantity></Item>
          <Item o:configuration="big">
            <r:ResourceType>3</r:ResourceType><r:VirtualQuantity>8</r:VirtualQuantity></Item>
          <Item><r:ResourceType>4</r:ResourceType><r:VirtualQuantity>1</r:VirtualQuantity>
            <r:AllocationUnits>GigaBytes</r:AllocationUnits></Item>
          <Item><r:ResourceType>10</r:ResourceType><r:Connection>Bridged</r:Connection>
            <r:Address>00505601AB02</r:Address></Item>
          <EthernetPortItem><r:ResourceType>10</r:ResourceType>
            <r:Connection>NAT</r:Connection></EthernetPortItem>
          <Config o:key="firmware" o:value="efi"/>
        </VirtualHardwareSection></VirtualSystem></Envelope>"#
    )
}

pub(crate) fn read_config(export: &Path) -> ExportConfig {
    ExportConfig::parse(&fs::read_to_string(export.join("config.ini")).unwrap()).unwrap()
}

pub(crate) fn list_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let fixture = Self {
            root: tempfile::tempdir().unwrap(),
            warnings: Vec::new(),
            changes: Vec::new(),
            options: ImportOptions::default(),
        };
        fs::create_dir(fixture.path("in")).unwrap();
        fixture
    }

    /// A fixture with the package `in/vm.ovf`, whose image is `in/a.vmdk`.
    pub(crate) fn with_package() -> Self {
        let fixture = Self::new();
        fixture.write("plain", content());
        fixture.run_shell("qemu-img convert -O vmdk -o subformat=streamOptimized ../plain a.vmdk");
        fixture.write("in/vm.ovf", descriptor("a.vmdk"));
        fixture
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn edit(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        assert!(text.contains(old), "{old}");
        self.write(name, text.replace(old, new));
    }

    /// Runs a script in `in`, and returns its output.
    pub(crate) fn run_shell(&self, script: &str) -> String {
        #[expect(clippy::disallowed_methods, reason = "makes and checks files independently")]
        let mut shell = std::process::Command::new("/bin/sh");
        let output = shell.args(["-ec", script]).current_dir(self.path("in")).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command line. An argument that starts with `@` is a path in the temporary directory.
    pub(crate) fn run(&mut self, line: &str) -> Result<PathBuf, ConvertError> {
        let expand = |arg: &str| arg.strip_prefix('@').map_or(arg.into(), |name| self.path(name));
        let args = ["ovf"].into_iter().chain(line.split_whitespace()).map(expand);
        let command = CommandLine::try_parse_from(args).unwrap().command;
        gantry_convert::run(&command, &self.path("exports"), &mut |event| match event {
            Event::Warning(text) => self.warnings.push(text),
            Event::Change(text) => self.changes.push(text),
            Event::Progress(_) | Event::Copied(_) => {}
        })
    }

    /// Opens a file in `in`, or a guest such as `pve:100`.
    pub(crate) fn open(&self, source: &str) -> Result<Import, ConvertError> {
        let path = Source::Path(self.path("in").join(source));
        let source = if source.contains(':') { source.parse().unwrap() } else { path };
        Import::open(&source, &self.options, &self.path("exports"))
    }

    /// Copies the disks, and returns the directory of the export.
    pub(crate) fn copy(&mut self, import: Import) -> Result<PathBuf, ConvertError> {
        let export = self.path("exports").join(import.export_name().as_str());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let copied = runtime.block_on(import.copy(|event| {
            if let Event::Warning(text) | Event::Progress(text) = event {
                self.warnings.push(text);
            }
        }));
        copied.map(|_| export)
    }

    pub(crate) fn import(&mut self, source: &str) -> Result<PathBuf, ConvertError> {
        self.open(source).and_then(|import| self.copy(import))
    }

    /// Asserts that an import fails with `message`, and leaves no export.
    #[track_caller]
    pub(crate) fn assert_import_fails(&mut self, source: &str, message: &str) {
        let error = self.import(source).expect_err(message);
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        let text = format!("{error}: {}", cause.unwrap_or_default());
        assert!(text.contains(message), "{text}");
        assert_eq!(self.run_shell("find ../exports -mindepth 1 2>/dev/null || true"), "");
    }

    /// Asserts that the command fails with `message` and leaves all files unchanged.
    #[track_caller]
    pub(crate) fn assert_fails(&mut self, line: &str, message: &str) {
        let list = "find .. -type d -print -o -printf '%p %s %T@\n' | sort";
        let before = self.run_shell(list);
        let error = self.run(line).expect_err(message).to_string();
        assert!(error.contains(message), "{error}");
        assert_eq!(self.run_shell(list), before);
    }
}
