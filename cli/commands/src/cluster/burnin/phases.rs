//! The burn-in phases and the opcodes that each runs on an instance. This module does no I/O.
//!
//! The opcodes are built in Ganeti's JSON format, as scripts would submit them.

use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::DiskKind;
use gantry_model::params::HypervisorKind;
use gantry_model::units::MiB;
use serde_json::{Value, json};

use super::Args;

/// The settings that all phases share.
pub(super) struct Setup {
    pub(super) args: Args,
    /// Never empty.
    pub(super) nodes: Vec<String>,
    pub(super) hypervisor: HypervisorKind,
    pub(super) hvparams: Value,
    pub(super) osparams: Value,
    pub(super) ext_params: Value,
    /// Whether interfaces are routed, in which case each needs an IP address.
    pub(super) is_routed: bool,
}

/// The state of a test instance before a phase.
#[derive(Clone, Debug, Default)]
pub(super) struct TestInstance {
    pub(super) name: String,
    pub(super) number: usize,
    pub(super) primary: String,
    pub(super) secondary: Option<String>,
    pub(super) can_migrate: bool,
}

/// Why a phase does not apply. The text follows "skipped, because".
#[derive(Debug, thiserror::Error)]
pub(super) enum SkipReason {
    #[error("the instances have no disks")]
    NoDisks,
    #[error("fake disks hold no data")]
    FakeDisks,
    #[error("there is no other node")]
    NoOtherNode,
    #[error("the disks are on one node only")]
    LocalDisks,
    #[error("containers have no balloon")]
    NoBalloon,
    #[error("the disks have no replicas")]
    NoReplicas,
    #[error("the hypervisor cannot migrate these guests")]
    CannotMigrate,
    #[error("the disks need not be copied")]
    NothingToCopy,
    #[error("there is no other name")]
    NoOtherName,
    #[error("--no-nics was given")]
    NoNics,
    #[error("a routed interface would need an address")]
    RoutedNics,
    #[error("a container has one disk")]
    SingleDisk,
}

/// The opcodes for one instance, or why the phase does not apply.
type Ops = Result<Vec<Value>, SkipReason>;

pub(super) struct Phase {
    pub(super) title: &'static str,
    /// Whether the phase handles one instance at a time even with `--parallel`.
    pub(super) is_serial: bool,
    /// Whether an option disables the phase.
    pub(super) is_disabled: fn(&Args) -> bool,
    pub(super) ops: fn(&Setup, &TestInstance) -> Ops,
}

const fn phase(
    title: &'static str,
    is_disabled: fn(&Args) -> bool,
    ops: fn(&Setup, &TestInstance) -> Ops,
) -> Phase {
    Phase { title, is_serial: false, is_disabled, ops }
}

/// All phases, in Ganeti's order. Each phase leaves the instance running.
pub(super) const PHASES: &[Phase] = &[
    phase("Creating instances", |_| false, |setup, instance| Ok(vec![setup.create(instance)])),
    phase(
        "Stopping and starting",
        |args| args.no_startstop,
        |setup, instance| setup.wrap_in_stop_and_start(instance, []),
    ),
    phase("Changing the memory", |args| args.memory().0 == args.memory().1, Setup::balloon),
    phase("Replacing disks on the same nodes", |args| args.no_replace1, Setup::replace_in_place),
    phase("Changing the secondary node", |args| args.no_replace2, Setup::change_secondary),
    phase("Growing disks", |args| args.disk_growth.iter().all(|growth| growth.0 == 0), Setup::grow),
    phase("Failing over", |args| args.no_failover, Setup::fail_over),
    phase("Migrating", |args| args.no_migrate, Setup::migrate),
    phase("Moving", |args| args.no_move, Setup::move_disks),
    phase("Exporting and importing", |args| args.no_importexport, Setup::export),
    phase("Reinstalling", |args| args.no_reinstall, Setup::reinstall),
    phase("Rebooting", |args| args.no_reboot, Setup::reboot),
    phase("Renaming to the same name", |args| args.no_renamesame, Setup::rename_same),
    phase("Adding and removing an interface", |args| args.no_add_nics, Setup::add_nic),
    phase("Activating and deactivating disks", |args| args.no_activate_disks, Setup::activate),
    phase("Adding and removing a disk", |args| args.no_add_disks, Setup::add_disk),
    // Serial, because all instances use the same temporary name.
    Phase {
        is_serial: true,
        ..phase("Renaming instances", |args| args.rename.is_none(), Setup::rename)
    },
];

/// Builds the JSON for opcode `OP_<id>` on the instance `name`.
pub(super) fn op(id: &str, name: &str, mut fields: Value) -> Value {
    fields["OP_ID"] = json!(format!("OP_{id}"));
    fields["instance_name"] = json!(name);
    fields
}

fn require(condition: bool, reason: SkipReason) -> Result<(), SkipReason> {
    if condition { Ok(()) } else { Err(reason) }
}

impl Args {
    /// Returns the minimum and maximum memory.
    pub(super) fn memory(&self) -> (MiB, MiB) {
        self.mem_size.map_or((self.minmem_size, self.maxmem_size), |size| (size, size))
    }
}

impl Setup {
    pub(super) fn shutdown_timeout_s(&self) -> u64 {
        self.args.shutdown_timeout.0.div_ceil(1000)
    }

    fn template(&self) -> DiskTemplate {
        self.args.disk_template
    }

    fn require_disks(&self) -> Result<(), SkipReason> {
        require(self.template() != DiskTemplate::Diskless, SkipReason::NoDisks)
    }

    fn require_data(&self) -> Result<(), SkipReason> {
        self.require_disks()?;
        require(self.template().rules().kind != DiskKind::Fake, SkipReason::FakeDisks)
    }

    fn is_container(&self) -> bool {
        matches!(self.hypervisor, HypervisorKind::Lxc | HypervisorKind::Chroot)
    }

    /// Returns the first node after the primary that is neither primary nor secondary.
    fn find_other_node(&self, instance: &TestInstance) -> Result<&String, SkipReason> {
        let from = self.nodes.iter().position(|node| *node == instance.primary).unwrap_or_default();
        let mut nodes = self.nodes.iter().cycle().skip(from).take(self.nodes.len());
        let is_free = |node: &&String| {
            **node != instance.primary && Some(*node) != instance.secondary.as_ref()
        };
        nodes.find(is_free).ok_or(SkipReason::NoOtherNode)
    }

    /// Returns the target of a failover or migration, or `None` for DRBD, which uses its secondary.
    fn find_target(&self, instance: &TestInstance) -> Result<Option<&String>, SkipReason> {
        if self.template().is_mirrored() {
            return Ok(None);
        }
        require(self.template().is_reachable_everywhere(), SkipReason::LocalDisks)?;
        self.find_other_node(instance).map(Some)
    }

    fn wrap_in_stop_and_start(
        &self,
        instance: &TestInstance,
        ops: impl IntoIterator<Item = Value>,
    ) -> Ops {
        let stop = op(
            "INSTANCE_SHUTDOWN",
            &instance.name,
            json!({ "timeout": self.shutdown_timeout_s() }),
        );
        let start = op("INSTANCE_STARTUP", &instance.name, json!({}));
        Ok([stop].into_iter().chain(ops).chain([start]).collect())
    }

    fn disk(&self, size: MiB) -> Value {
        match self.template() {
            DiskTemplate::Ext => json!({ "size": size, "ext_params": self.ext_params }),
            _ => json!({ "size": size }),
        }
    }

    fn create(&self, instance: &TestInstance) -> Value {
        let args = &self.args;
        let sizes = args.disk_size.iter().filter(|_| self.require_disks().is_ok());
        let (minmem, maxmem) = args.memory();
        let mut fields = json!({
            "mode": "create",
            "disk_template": self.template(),
            "disks": Vec::from_iter(sizes.map(|size| self.disk(*size))),
            "nics": if args.no_nics { json!([]) } else { json!([{}]) },
            "os_type": args.os,
            "osparams": self.osparams,
            "hypervisor": self.hypervisor,
            "hvparams": self.hvparams,
            "beparams": { "minmem": minmem, "maxmem": maxmem, "vcpus": args.vcpu_count },
            "name_check": args.name_check,
            "ip_check": args.ip_check,
        });
        let node = |offset: usize| &self.nodes[(instance.number + offset) % self.nodes.len()];
        match args.iallocator.clone() {
            Some(allocator) => fields["iallocator"] = json!(allocator.into_name()),
            None => {
                fields["pnode"] = json!(node(0));
                fields["snode"] = json!(self.template().is_mirrored().then(|| node(1)));
            }
        }
        op("INSTANCE_CREATE", &instance.name, fields)
    }

    fn balloon(&self, instance: &TestInstance) -> Ops {
        require(!self.is_container(), SkipReason::NoBalloon)?;
        let (min, max) = self.args.memory();
        let set = |size| op("INSTANCE_SET_PARAMS", &instance.name, json!({ "runtime_mem": size }));
        Ok(vec![set(min), set(max)])
    }

    fn replace(&self, instance: &TestInstance, mode: &str, node: Option<&String>) -> Value {
        let early_release = self.args.early_release;
        let fields = json!({ "mode": mode, "remote_node": node, "early_release": early_release });
        op("INSTANCE_REPLACE_DISKS", &instance.name, fields)
    }

    fn replace_in_place(&self, instance: &TestInstance) -> Ops {
        require(self.template().is_mirrored(), SkipReason::NoReplicas)?;
        let modes = ["replace_on_secondary", "replace_on_primary"];
        Ok(modes.map(|mode| self.replace(instance, mode, None)).into())
    }

    fn change_secondary(&self, instance: &TestInstance) -> Ops {
        require(self.template().is_mirrored(), SkipReason::NoReplicas)?;
        Ok(vec![self.replace(
            instance,
            "replace_new_secondary",
            Some(self.find_other_node(instance)?),
        )])
    }

    fn grow(&self, instance: &TestInstance) -> Ops {
        self.require_disks()?;
        let amounts = self.args.disk_growth.iter().take(self.args.disk_size.len()).enumerate();
        let grow = |(disk, amount): (usize, &MiB)| {
            op("INSTANCE_GROW_DISK", &instance.name, json!({ "disk": disk, "amount": amount }))
        };
        Ok(amounts.filter(|(_, amount)| amount.0 > 0).map(grow).collect())
    }

    fn fail_over(&self, instance: &TestInstance) -> Ops {
        let fields = json!({
            "target_node": self.find_target(instance)?,
            "shutdown_timeout": self.shutdown_timeout_s(),
        });
        Ok(vec![op("INSTANCE_FAILOVER", &instance.name, fields)])
    }

    fn migrate(&self, instance: &TestInstance) -> Ops {
        let target = self.find_target(instance)?;
        require(instance.can_migrate, SkipReason::CannotMigrate)?;
        Ok(vec![
            op("INSTANCE_MIGRATE", &instance.name, json!({ "target_node": target })),
            op("INSTANCE_MIGRATE", &instance.name, json!({ "cleanup": true })),
        ])
    }

    fn move_disks(&self, instance: &TestInstance) -> Ops {
        let is_local = !self.template().is_mirrored() && !self.template().is_reachable_everywhere();
        require(is_local, SkipReason::NothingToCopy)?;
        let target = self.find_other_node(instance)?;
        let fields =
            json!({ "target_node": target, "shutdown_timeout": self.shutdown_timeout_s() });
        Ok(vec![op("INSTANCE_MOVE", &instance.name, fields)])
    }

    fn export(&self, instance: &TestInstance) -> Ops {
        self.require_data()?;
        let node = self.find_other_node(instance).unwrap_or(&instance.primary);
        let timeout = self.shutdown_timeout_s();
        let export =
            json!({ "target_node": node, "shutdown_timeout": timeout, "long_sleep": true });
        let mut import = self.create(instance);
        import["mode"] = json!("import");
        import["src_node"] = json!(node);
        import["src_path"] = json!(instance.name);
        // The export already contains the grown disks, the OS and the OS parameters.
        let disk = |size: &MiB, growth: Option<&MiB>| {
            self.disk(MiB(size.0 + growth.map_or(0, |growth| growth.0)))
        };
        let sizes = self.args.disk_size.iter().enumerate();
        import["disks"] =
            sizes.map(|(index, size)| disk(size, self.args.disk_growth.get(index))).collect();
        import["os_type"] = Value::Null;
        Ok(vec![
            op("BACKUP_EXPORT", &instance.name, export),
            op("INSTANCE_REMOVE", &instance.name, json!({ "shutdown_timeout": timeout })),
            import,
            op("BACKUP_REMOVE", &instance.name, json!({})),
        ])
    }

    fn reinstall(&self, instance: &TestInstance) -> Ops {
        self.require_data()?;
        let with_os = json!({ "os_type": self.args.os });
        self.wrap_in_stop_and_start(
            instance,
            [json!({}), with_os].map(|fields| op("INSTANCE_REINSTALL", &instance.name, fields)),
        )
    }

    fn reboot(&self, instance: &TestInstance) -> Ops {
        let reboot = |kind| {
            let fields =
                json!({ "reboot_type": kind, "shutdown_timeout": self.shutdown_timeout_s() });
            op("INSTANCE_REBOOT", &instance.name, fields)
        };
        Ok(self.args.reboot_types.iter().map(reboot).collect())
    }

    fn rename_op(&self, from: &str, to: &str) -> Value {
        let Args { name_check, ip_check, .. } = self.args;
        let fields = json!({ "new_name": to, "name_check": name_check, "ip_check": ip_check });
        op("INSTANCE_RENAME", from, fields)
    }

    fn rename_same(&self, instance: &TestInstance) -> Ops {
        self.wrap_in_stop_and_start(instance, [self.rename_op(&instance.name, &instance.name)])
    }

    fn rename(&self, instance: &TestInstance) -> Ops {
        let name = self.args.rename.as_ref().ok_or(SkipReason::NoOtherName)?.to_string();
        let other = TestInstance { name, ..instance.clone() };
        let mut ops = Vec::new();
        for (from, to) in [(instance, &other), (&other, instance)] {
            ops.extend([
                op(
                    "INSTANCE_SHUTDOWN",
                    &from.name,
                    json!({ "timeout": self.shutdown_timeout_s() }),
                ),
                self.rename_op(&from.name, &to.name),
                op("INSTANCE_STARTUP", &to.name, json!({})),
            ]);
        }
        Ok(ops)
    }

    /// Adds and removes a device while the guest is stopped. Booting with the device shows that it
    /// is usable, and hot-unplugging would need the guest's cooperation.
    fn add_device(&self, instance: &TestInstance, kind: &str, values: &Value) -> Ops {
        let change = |action: &str, values: &Value| {
            op("INSTANCE_SET_PARAMS", &instance.name, json!({ kind: [[action, -1, values]] }))
        };
        let mut ops = self.wrap_in_stop_and_start(instance, [change("add", values)])?;
        ops.extend(self.wrap_in_stop_and_start(instance, [change("remove", &json!({}))])?);
        Ok(ops)
    }

    fn add_nic(&self, instance: &TestInstance) -> Ops {
        require(!self.args.no_nics, SkipReason::NoNics)?;
        require(!self.is_routed, SkipReason::RoutedNics)?;
        self.add_device(instance, "nics", &json!({}))
    }

    fn add_disk(&self, instance: &TestInstance) -> Ops {
        self.require_disks()?;
        require(!self.is_container(), SkipReason::SingleDisk)?;
        let size = self.args.disk_size.first().copied().unwrap_or_default();
        self.add_device(instance, "disks", &json!({ "size": size }))
    }

    fn activate(&self, instance: &TestInstance) -> Ops {
        self.require_disks()?;
        let activate = op("INSTANCE_ACTIVATE_DISKS", &instance.name, json!({}));
        let deactivate = op("INSTANCE_DEACTIVATE_DISKS", &instance.name, json!({}));
        Ok([vec![activate.clone()], self.wrap_in_stop_and_start(instance, [activate, deactivate])?]
            .concat())
    }
}
