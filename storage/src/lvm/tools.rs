//! Runs LVM's commands.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gantry_host::{Command, CommandError, CommandRunner, Output};
use gantry_model::config::disks::THIN_POOL;
use gantry_model::storage_units::VolumeDetails;
use gantry_model::units::MiB;
use tokio::sync::Mutex;

use super::filter::DeviceSettings;
use super::report::{
    HEALTH_FIELDS, LOGICAL_FIELDS, LogicalVolume, PHYSICAL_FIELDS, PhysicalVolume, Report,
    SEGMENT_FIELDS, parse_report,
};
use crate::contract::PoolSpace;
use crate::error::StorageError;

/// This program provides all LVM commands.
pub(crate) const LVM: &str = "/sbin/lvm";

/// How the versions of `lvextend` say that a volume already has the size.
const ALREADY_EXTENDED: [&str; 2] = ["matches existing size", "No size change"];

const DEVICES_FILE: &str = "/etc/lvm/devices/system.devices";
const CONFIG_FILES: [&str; 3] = ["/etc/lvm/lvm.conf", "/etc/lvm/lvmlocal.conf", DEVICES_FILE];

/// How long a command may take. LVM waits for its locks without a limit. A shorter timeout fails
/// jobs while an administrator moves data; a longer one keeps an instance locked if a group hangs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How many times to try removing a volume that is still open, and the delay between attempts. udev
/// briefly opens devices that have just been written to. The caller has ruled out a running guest.
const REMOVE_ATTEMPTS: u32 = 20;
const REMOVE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The full name of a logical volume, displayed as `group/volume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VolumeName<'a> {
    pub(crate) group: &'a str,
    pub(crate) volume: &'a str,
}

impl std::fmt::Display for VolumeName<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.group, self.volume)
    }
}

/// A volume group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeGroup {
    pub(crate) space: PoolSpace,
    pub(crate) used: MiB,
    /// The number of physical volumes that can take new data.
    pub(crate) n_usable: u32,
}

/// A wrapper around the LVM commands.
#[derive(Clone)]
pub(crate) struct LvmTools {
    pub(super) runner: Arc<dyn CommandRunner>,
    settings: Arc<Mutex<Option<CachedSettings>>>,
    /// More settings for each command, with a leading space.
    extra_config: String,
    /// A locked file that each command inherits.
    lock: Option<Arc<File>>,
}

/// The settings, with the modification times of the files in [`CONFIG_FILES`].
type CachedSettings = ([Option<SystemTime>; 3], Arc<DeviceSettings>);

pub(super) fn lvm_error(
    attempt: &'static str,
    name: &dyn std::fmt::Display,
) -> impl Fn(CommandError) -> StorageError {
    let name = name.to_string();
    move |source| StorageError::Lvm { attempt, name: name.clone(), source: source.into() }
}

/// Whether a failed command printed `text`.
pub(super) fn output_contains(error: &CommandError, text: &str) -> bool {
    matches!(error, CommandError::Failed { stdout_tail, stderr_tail, .. }
        if stderr_tail.contains(text) || stdout_tail.contains(text))
}

impl LvmTools {
    pub(crate) fn new(runner: Arc<dyn CommandRunner>) -> Self {
        Self { runner, settings: Arc::default(), extra_config: String::new(), lock: None }
    }

    /// Acts as the owner of the groups with this system ID. Another machine may have created them,
    /// so LVM must not rely on the devices that it remembers.
    pub(super) fn with_system_id(self, id: &str) -> Self {
        let extra_config = format!(
            " global/system_id_source=\"lvmlocal\" local/system_id=\"{id}\" devices/hints=\"none\""
        );
        Self { extra_config, ..self }
    }

    /// Keeps the lock on `file` for as long as one of the commands runs.
    pub(super) fn holding(&self, file: File) -> Self {
        Self { lock: Some(Arc::new(file)), ..self.clone() }
    }

    pub(super) async fn load_device_settings(&self) -> Result<Arc<DeviceSettings>, CommandError> {
        let modified = CONFIG_FILES
            .map(|path| Path::new(path).metadata().and_then(|file| file.modified()).ok());
        let mut cached = self.settings.lock().await;
        if let Some((_, settings)) =
            cached.as_ref().filter(|(cached_times, _)| *cached_times == modified)
        {
            return Ok(Arc::clone(settings));
        }
        let command = Command::new(LVM).args(["lvmconfig", "--typeconfig", "full", "devices"]);
        let text = self.runner.run(command.timeout(COMMAND_TIMEOUT)).await?.text();
        let settings =
            Arc::new(DeviceSettings::parse(&text, self.runner.has_path(Path::new(DEVICES_FILE))));
        *cached = Some((modified, Arc::clone(&settings)));
        Ok(settings)
    }

    pub(super) async fn run<'a>(
        &self,
        command: &str,
        arguments: impl IntoIterator<Item = &'a str>,
    ) -> Result<Output, CommandError> {
        let filters = self.load_device_settings().await?.config_with_guest_filter();
        let mut command = Command::new(LVM)
            .arg(command)
            // Without this, newer versions write their errors into the report.
            .args(["--config", &format!("log/report_command_log=0 {filters}{}", self.extra_config)])
            .args(arguments)
            .env("LVM_SUPPRESS_FD_WARNINGS", "1")
            .timeout(COMMAND_TIMEOUT);
        if let Some(lock) = &self.lock {
            command = command.input_file(Arc::clone(lock));
        }
        self.runner.run(command).await
    }

    pub(super) async fn run_report(
        &self,
        command: &str,
        fields: &str,
        extra_args: &[&str],
    ) -> Result<Report, CommandError> {
        let args = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", fields];
        let output = self.run(command, args.into_iter().chain(extra_args.iter().copied())).await?;
        parse_report(&output.stdout).map_err(|error| CommandError::Lost {
            command_line: format!("{LVM} {command}"),
            source: std::io::Error::other(error),
        })
    }

    /// Lists all physical volumes.
    pub(crate) async fn list_physical_volumes(&self) -> Result<Vec<PhysicalVolume>, StorageError> {
        if !self.runner.has_program(Path::new(LVM)) {
            return Ok(Vec::new());
        }
        let report = self.run_report("pvs", PHYSICAL_FIELDS, &[]).await;
        Ok(report.map_err(lvm_error("list", &"devices"))?.pv)
    }

    /// Lists all volume groups.
    pub(crate) async fn list_groups(&self) -> Result<BTreeMap<String, VolumeGroup>, StorageError> {
        Ok(sum_by_group(self.list_physical_volumes().await?))
    }

    /// Lists the segments of all volumes.
    pub(crate) async fn list_segments(&self) -> Result<Vec<LogicalVolume>, StorageError> {
        if !self.runner.has_program(Path::new(LVM)) {
            return Ok(Vec::new());
        }
        let report = self.run_report("lvs", SEGMENT_FIELDS, &[]).await;
        Ok(report.map_err(lvm_error("list", &"volumes"))?.lv)
    }

    /// Lists the segments of all volumes, with arbitrary `lvs` fields.
    pub(crate) async fn list_segment_details(
        &self,
        fields: &str,
    ) -> Result<Vec<VolumeDetails>, StorageError> {
        #[derive(serde::Deserialize)]
        struct Document {
            report: [BTreeMap<String, Vec<VolumeDetails>>; 1],
        }
        if !self.runner.has_program(Path::new(LVM)) {
            return Ok(Vec::new());
        }
        let args = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", fields];
        let parsed = self.run("lvs", args).await.and_then(|output| {
            serde_json::from_slice(&output.stdout).map_err(|error| CommandError::Lost {
                command_line: format!("{LVM} lvs"),
                source: std::io::Error::other(error),
            })
        });
        let Document { report: [lists] } = parsed.map_err(lvm_error("list", &"volumes"))?;
        Ok(lists.into_values().flatten().collect())
    }

    /// Lists all volumes with their health fields.
    pub(crate) async fn list_volumes_with_health(
        &self,
    ) -> Result<Vec<LogicalVolume>, StorageError> {
        if !self.runner.has_program(Path::new(LVM)) {
            return Ok(Vec::new());
        }
        Ok(self
            .run_report("lvs", HEALTH_FIELDS, &[])
            .await
            .map_err(lvm_error("list", &"volumes"))?
            .lv)
    }

    /// Makes writes to a full pool fail at once. By default, they hang for a minute first.
    pub(crate) async fn fail_when_full(&self, pool: VolumeName<'_>) -> Result<(), StorageError> {
        match self.run("lvchange", ["-y", "--errorwhenfull", "y", &pool.to_string()]).await {
            Err(error) if output_contains(&error, "already set") => Ok(()),
            changed => changed.map(drop).map_err(lvm_error("change", &pool)),
        }
    }

    pub(crate) async fn zero_new_chunks(&self, pool: VolumeName<'_>) -> Result<(), StorageError> {
        self.run("lvchange", ["-y", "--zero", "y", &pool.to_string()])
            .await
            .map(drop)
            .map_err(lvm_error("change", &pool))
    }

    pub(crate) async fn create_thin(
        &self,
        name: VolumeName<'_>,
        size: MiB,
        tag: &str,
    ) -> Result<(), StorageError> {
        let bytes = format!("{}b", size.bytes());
        let pool = format!("{}/{THIN_POOL}", name.group);
        let arguments = ["-y", "-T", &pool, "-V", &bytes, "-n", name.volume, "--addtag", tag];
        self.run("lvcreate", arguments).await.map(drop).map_err(lvm_error("create", &name))
    }

    /// Creates a thin snapshot of `origin`. With a tag, it is writable and can serve as a disk.
    /// Without a tag, it is read-only and stays inactive.
    pub(crate) async fn clone_thin(
        &self,
        origin: VolumeName<'_>,
        name: &str,
        tag: Option<&str>,
    ) -> Result<(), StorageError> {
        let origin_name = origin.to_string();
        let mode_args = tag.map_or(vec!["-pr", "-ky"], |tag| vec!["-prw", "-kn", "--addtag", tag]);
        let arguments =
            ["-y", "-s", "-n", name].into_iter().chain(mode_args).chain([&*origin_name]);
        let result = self.run("lvcreate", arguments).await;
        result.map(drop).map_err(lvm_error("take a snapshot of", &origin))
    }

    pub(crate) async fn set_allocatable(
        &self,
        device: &str,
        allocatable: bool,
    ) -> Result<(), StorageError> {
        let value = if allocatable { "y" } else { "n" };
        let changed = self.run("pvchange", ["-y", "--allocatable", value, device]).await;
        changed.map(drop).map_err(lvm_error("change", &device))
    }

    pub(crate) async fn remove_missing(
        &self,
        group: &str,
        remove_volumes: bool,
    ) -> Result<(), StorageError> {
        let force = remove_volumes.then_some("--force");
        let arguments = ["-y", "--removemissing"].into_iter().chain(force).chain([group]);
        match self.run("vgreduce", arguments).await {
            Ok(_) => Ok(()),
            Err(error) if output_contains(&error, "not found") => {
                Err(StorageError::NoGroup { name: group.to_owned() })
            }
            Err(error) => Err(lvm_error("repair", &group)(error)),
        }
    }

    /// Returns one volume group, or `NoGroup`.
    pub(crate) async fn require_group(&self, name: &str) -> Result<VolumeGroup, StorageError> {
        let missing = || StorageError::NoGroup { name: name.to_owned() };
        self.list_groups().await?.remove(name).ok_or_else(missing)
    }

    /// Creates a volume group from disks that have been wiped.
    pub(crate) async fn create_group(
        &self,
        name: &str,
        disks: &[String],
    ) -> Result<(), StorageError> {
        let disks = disks.iter().map(String::as_str);
        let result = self.run("vgcreate", ["-y", name].into_iter().chain(disks)).await;
        result.map(drop).map_err(lvm_error("create volume group", &name))
    }

    /// Looks up a volume. Returns `None` if it does not exist.
    pub(crate) async fn find(
        &self,
        name: VolumeName<'_>,
    ) -> Result<Option<LogicalVolume>, StorageError> {
        let select = format!("lv_name=\"{}\"", name.volume);
        let found =
            self.run_report("lvs", LOGICAL_FIELDS, &["--select", &select, name.group]).await;
        match found {
            Ok(report) => Ok(report.lv.into_iter().next()),
            // A failed command does not prove that the volume is missing.
            Err(error) if output_contains(&error, "not found") => {
                Err(StorageError::NoGroup { name: name.group.to_owned() })
            }
            Err(error) => Err(lvm_error("look for", &name)(error)),
        }
    }

    /// Creates a volume, with fewer stripes if there is not enough space for all of them. Returns
    /// whether the volume is known to have exactly this size.
    pub(crate) async fn create(
        &self,
        name: VolumeName<'_>,
        size: MiB,
        stripes: u32,
        tags: &[String],
    ) -> Result<bool, StorageError> {
        let bytes = format!("{}b", size.bytes());
        for stripes in (1..=stripes.max(1)).rev() {
            let stripes_arg = stripes.to_string();
            // Create the volume active, because only then does LVM wipe old signatures.
            let arguments = ["-y", "-Wy", "-Zy", "-i", &stripes_arg, "-L", &bytes, "-n"];
            let tags = tags.iter().flat_map(|tag| ["--addtag", tag]);
            let rest = [name.volume].into_iter().chain(tags).chain([name.group]);
            match self.run("lvcreate", arguments.into_iter().chain(rest)).await {
                // `log/silent` in LVM's configuration suppresses both messages.
                Ok(output) => {
                    return Ok(
                        output.text().contains("created") && !output.text().contains("Rounding")
                    );
                }
                Err(error) if output_contains(&error, "nsufficient") => {
                    tracing::info!(
                        %name,
                        stripes,
                        "not enough space for a volume with this number of stripes"
                    );
                }
                Err(error) => return Err(lvm_error("create", &name)(error)),
            }
        }
        Err(StorageError::NoSpace { path: name.to_string().into(), size, source: None })
    }

    /// Creates a volume with one stripe on each of `devices`.
    pub(crate) async fn create_on_devices(
        &self,
        name: VolumeName<'_>,
        size: MiB,
        devices: &[String],
        tag: &str,
    ) -> Result<(), StorageError> {
        let bytes = format!("{}b", size.bytes());
        let stripes = devices.len().to_string();
        let arguments = ["-y", "-Wy", "-Zy", "-i", &stripes, "-L", &bytes, "-n", name.volume];
        let rest =
            ["--addtag", tag, name.group].into_iter().chain(devices.iter().map(|device| &**device));
        self.run("lvcreate", arguments.into_iter().chain(rest))
            .await
            .map(drop)
            .map_err(lvm_error("create", &name))
    }

    /// Extends a volume, close to its existing extents if possible. Uses only `devices`, unless
    /// that list is empty.
    pub(crate) async fn extend(
        &self,
        name: VolumeName<'_>,
        size: MiB,
        devices: &[String],
    ) -> Result<(), StorageError> {
        let bytes = format!("{}b", size.bytes());
        let full_name = name.to_string();
        for policy in ["contiguous", "cling", "normal"] {
            let arguments = ["-y", "--alloc", policy, "-L", &bytes, &full_name];
            let devices = devices.iter().map(String::as_str);
            match self.run("lvextend", arguments.into_iter().chain(devices)).await {
                Ok(_) => return Ok(()),
                // The command of a daemon that has died may have finished meanwhile.
                Err(error) if ALREADY_EXTENDED.iter().any(|text| output_contains(&error, text)) => {
                    return Ok(());
                }
                Err(error) if output_contains(&error, "nsufficient") => {}
                Err(error) => return Err(lvm_error("extend", &name)(error)),
            }
        }
        Err(StorageError::NoSpace { path: full_name.into(), size, source: None })
    }

    /// Takes a read-only snapshot with `size` of copy-on-write space.
    pub(crate) async fn snapshot(
        &self,
        origin: VolumeName<'_>,
        name: &str,
        size: MiB,
    ) -> Result<(), StorageError> {
        let bytes = format!("{}b", size.bytes());
        let origin_name = origin.to_string();
        match self
            .run("lvcreate", ["-y", "-s", "-pr", "-L", &bytes, "-n", name, &origin_name])
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if output_contains(&error, "nsufficient") => {
                Err(StorageError::NoSpace { path: origin_name.into(), size, source: None })
            }
            Err(error) => Err(lvm_error("take a snapshot of", &origin)(error)),
        }
    }

    pub(crate) async fn activate(&self, name: VolumeName<'_>) -> Result<(), StorageError> {
        let activated = self.run("lvchange", ["-y", "-ay", &name.to_string()]).await;
        activated.map(drop).map_err(lvm_error("activate", &name))
    }

    /// Activates or deactivates a volume, even if it has the activation skip flag.
    pub(crate) async fn set_active(
        &self,
        name: VolumeName<'_>,
        is_active: bool,
    ) -> Result<(), StorageError> {
        let (option, attempt) = if is_active { ("-ay", "activate") } else { ("-an", "deactivate") };
        let changed = self.run("lvchange", ["-y", "-K", option, &name.to_string()]).await;
        changed.map(drop).map_err(lvm_error(attempt, &name))
    }

    /// Removes a volume. Succeeds if it does not exist.
    pub(crate) async fn remove(&self, name: VolumeName<'_>) -> Result<(), StorageError> {
        for _ in 0..REMOVE_ATTEMPTS {
            if self.find(name).await?.is_none() {
                return Ok(());
            }
            match self.run("lvremove", ["-y", &name.to_string()]).await {
                Ok(_) => return Ok(()),
                Err(error) if output_contains(&error, "in use") => {
                    tokio::time::sleep(REMOVE_RETRY_DELAY).await;
                }
                Err(error) => return Err(lvm_error("remove", &name)(error)),
            }
        }
        Err(StorageError::InUse { name: name.to_string() })
    }

    /// Removes the `old` tags from a volume and adds the `new` one.
    pub(crate) async fn replace_tags<'a>(
        &self,
        name: VolumeName<'_>,
        old: impl Iterator<Item = &'a str>,
        new: Option<&'a str>,
    ) -> Result<(), StorageError> {
        let changes = old.map(|tag| ["--deltag", tag]).chain(new.map(|tag| ["--addtag", tag]));
        let changes: Vec<&str> = changes.flatten().collect();
        if changes.is_empty() {
            return Ok(());
        }
        let full_name = name.to_string();
        let arguments = ["-y"].into_iter().chain(changes).chain([full_name.as_str()]);
        self.run("lvchange", arguments).await.map(drop).map_err(lvm_error("tag", &name))
    }

    pub(crate) async fn rename(&self, name: VolumeName<'_>, new: &str) -> Result<(), StorageError> {
        let renamed = self.run("lvrename", ["-y", name.group, name.volume, new]).await;
        renamed.map(drop).map_err(lvm_error("rename", &name))
    }
}

/// Sums physical volumes by group. LVM's own free space includes missing and unallocatable devices.
pub(super) fn sum_by_group(volumes: Vec<PhysicalVolume>) -> BTreeMap<String, VolumeGroup> {
    let mut groups: BTreeMap<String, VolumeGroup> = BTreeMap::new();
    for volume in volumes.into_iter().filter(|volume| !volume.vg_name.is_empty()) {
        let group = groups.entry(volume.vg_name.clone()).or_default();
        group.space.total.0 += MiB::from_bytes_floor(volume.pv_size).0;
        group.space.spindles.total += 1;
        group.space.spindles.free += u32::from(volume.is_vacant());
        group.used.0 += MiB::from_bytes_floor(volume.pv_used).0;
        if volume.pv_allocatable && !volume.pv_missing {
            group.space.free.0 += MiB::from_bytes_floor(volume.pv_free).0;
            group.n_usable += 1;
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_on_disks_that_cannot_be_used_is_not_free() {
        let volume = |group: &str, pv_allocatable, pv_missing| PhysicalVolume {
            vg_name: group.into(),
            pv_size: MiB(100).bytes(),
            pv_free: MiB(60).bytes(),
            pv_used: MiB(40).bytes(),
            pv_allocatable,
            pv_missing,
            ..PhysicalVolume::default()
        };
        let volumes =
            [("vg0", true, false), ("vg0", false, false), ("vg0", true, true), ("", true, false)];
        let groups = sum_by_group(
            volumes
                .map(|(group, allocatable, missing)| volume(group, allocatable, missing))
                .to_vec(),
        );
        let mut space = PoolSpace::new(MiB(300), MiB(60));
        space.spindles.total = 3;
        let group = VolumeGroup { space, used: MiB(120), n_usable: 1 };
        assert_eq!(groups, BTreeMap::from([("vg0".to_owned(), group)]));
    }
}
