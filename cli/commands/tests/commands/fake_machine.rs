//! A fake [`Machine`] that records calls instead of executing them.

use std::io;
use std::path::{Path, PathBuf};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_client::Client;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::{
    AdoptAction, Confd, GatewayArgs, GatewayKey, GatewayUser, ListedUser, Tools,
};
use gantry_framework::machine::{
    DaemonArgs, DemoArgs, ExtractArgs, Finding, ImportArgs, ImportSummary, InitArgs, InitSummary,
    JoinArgs, JoinSummary, LocalLogSummary, Machine, MachineError, MachineErrorKind, Verdict,
};
use gantry_model::accounts::PasswordHash;
use gantry_model::config::MasterIpChoice;
use gantry_model::config::backups::BackupId;
use gantry_model::forecast::{Forecast, Scenario};
use gantry_model::ids::{ClusterUuid, Revision};
use gantry_model::names::{ClusterName, NodeName};
use gantry_model::storage_units::{DiskUse, MachineDisk};
use gantry_model::units::{MiB, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use uuid::Uuid;

/// Records every call. If `fail` is set, the next recorded call fails with that kind of error.
#[derive(Default)]
pub(crate) struct FakeMachine {
    pub(crate) calls: Mutex<Vec<String>>,
    pub(crate) logged: Mutex<String>,
    pub(crate) fail: Mutex<Option<MachineErrorKind>>,
}

impl FakeMachine {
    fn record_call<T: Send + 'static>(
        &self,
        call: String,
        value: T,
    ) -> BoxFuture<'static, Result<T, MachineError>> {
        self.calls.lock().push(call);
        let result = match self.fail.lock().take() {
            None => Ok(value),
            Some(kind) => Err(MachineError {
                kind,
                message: "use /srv/state".to_owned(),
                source: Some("it is full of eels".into()),
                hints: vec!["empty it".to_owned()],
            }),
        };
        std::future::ready(result).boxed()
    }

    pub(crate) fn last_call(&self) -> String {
        self.calls.lock().last().cloned().unwrap_or_default()
    }
}

fn cluster_uuid() -> ClusterUuid {
    ClusterUuid(Uuid::from_u128(0xc1))
}

impl Tools for FakeMachine {
    fn adopt<'a>(
        &'a self,
        ctx: &'a mut Context<'_>,
        action: AdoptAction,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        ctx.set_document(serde_json::json!({ "action": format!("{action:?}") }));
        Box::pin(std::future::ready(ctx.print_line(&format!("{action:?}"))))
    }

    fn read_configuration(&self, _state: &[u8]) -> Result<Value, MachineError> {
        Ok(json!({ "cluster": { "name": "cluster.example" } }))
    }

    fn cluster_of_certificate(&self, _directory: &Path) -> Result<ClusterUuid, MachineError> {
        Ok(ClusterUuid(Uuid::from_u128(0xea57)))
    }

    fn forecast(&self, scenario: Scenario) -> BoxFuture<'_, Result<Forecast, MachineError>> {
        let stopped = Vec::new();
        let unprotected = Vec::new();
        let forecast = Forecast { master: None, election: None, stopped, unprotected };
        self.record_call(format!("{:?}", scenario.failing), forecast)
    }

    fn run_watcher_hooks(&self, _state_dir: PathBuf) -> BoxFuture<'_, Vec<String>> {
        std::future::ready(Vec::new()).boxed()
    }

    fn run_program(
        &self,
        words: Vec<String>,
        _time: std::time::Duration,
    ) -> BoxFuture<'_, Result<String, MachineError>> {
        self.record_call(words.join(" "), String::new())
    }

    fn create_group(&self, name: &'static str) -> BoxFuture<'_, Result<bool, MachineError>> {
        self.record_call(name.to_owned(), true)
    }

    fn create_user(
        &self,
        name: &'static str,
        group: &'static str,
    ) -> BoxFuture<'_, Result<bool, MachineError>> {
        self.record_call(format!("{name} in {group}"), true)
    }

    fn run_gateway(&self, _: Client, args: GatewayArgs) -> BoxFuture<'_, Result<(), MachineError>> {
        self.record_call(format!("{args:#?}"), ())
    }

    fn change_gateway_user(
        &self,
        directory: &Path,
        name: &str,
        user: Option<GatewayUser>,
    ) -> Result<bool, MachineError> {
        let user = user.map(|user| (user.password, user.rights));
        let result = self.record_call(format!("{directory:?} {name} {user:?}"), name == "ann");
        result.now_or_never().expect("the future is ready")
    }

    fn hash_password(&self, password: &str) -> PasswordHash {
        PasswordHash(format!("hash of {password}"))
    }

    fn check_gateway_user(&self, _: &str, _: bool, _: &str) -> Result<(), MachineError> {
        Ok(())
    }

    fn list_gateway_users(&self, _directory: &Path) -> Result<Vec<ListedUser>, MachineError> {
        Ok(vec![ListedUser {
            name: "ann".into(),
            login: "argon2",
            rights: "read".into(),
            problem: None,
        }])
    }

    fn make_gateway_key(&self, _key: GatewayKey) -> Result<Vec<u8>, MachineError> {
        Ok(b"key".into())
    }

    fn read_certificate_expiry(&self, file: &Path) -> Result<Timestamp, MachineError> {
        Ok(Timestamp(if file.ends_with("valid.pem") { u64::MAX } else { 0 }))
    }

    fn query_confd<'a>(
        &'a self,
        confd: &'a Confd,
        (kind, query): (u8, Value),
    ) -> BoxFuture<'a, Result<Result<Value, Value>, MachineError>> {
        let answer = match (kind, query.as_str()) {
            (1, _) => Ok(json!(0)),
            (3, _) if query.is_null() => Ok(json!("node1.example")),
            (10, Some("/none")) => Err(json!(2)),
            (10, _) => Ok(json!({ "asked": confd.address })),
            _ => Ok(json!(["192.0.2.1"])),
        };
        self.record_call(
            format!("{} {:?} {:?} {kind} {query}", confd.address, confd.key, confd.key_file),
            answer,
        )
    }

    fn run_collector(&self, _: Client, name: String) -> BoxFuture<'_, Result<Value, MachineError>> {
        self.record_call(name.clone(), json!({ "name": name }))
    }

    fn start_virtual_cluster<'a>(
        &'a self,
        directory: PathBuf,
        n_nodes: usize,
        _print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        self.record_call(format!("{n_nodes} nodes in {directory:?}"), ())
    }
}

impl Machine for FakeMachine {
    fn run_daemon(&self, args: DaemonArgs) -> BoxFuture<'_, Result<(), MachineError>> {
        self.record_call(format!("{args:#?}"), ())
    }

    fn extract(
        &self,
        args: ExtractArgs,
    ) -> BoxFuture<'_, Result<(BackupId, Vec<String>), MachineError>> {
        self.record_call(format!("{args:#?}"), (BackupId(1), Vec::new()))
    }

    fn init_cluster(&self, args: InitArgs) -> BoxFuture<'_, Result<InitSummary, MachineError>> {
        let node_name = NodeName::new("node1.example").expect("valid");
        let address = "192.0.2.1:1811".to_owned();
        let master_ip = args.master_ip.and_then(MasterIpChoice::ip);
        let initialised = InitSummary {
            cluster: cluster_uuid(),
            node_name,
            address,
            master_ip,
            link: "br0".into(),
            has_link: true,
        };
        self.record_call(format!("{args:#?}"), initialised)
    }

    fn join(&self, args: JoinArgs) -> BoxFuture<'_, Result<JoinSummary, MachineError>> {
        let node_name = NodeName::new("node2.example").expect("valid");
        let address = "192.0.2.2:1811".to_owned();
        self.record_call(
            format!("{args:#?}"),
            JoinSummary {
                cluster: cluster_uuid(),
                cluster_name: "cluster.example".parse().expect("a name"),
                node_name,
                address,
            },
        )
    }

    fn summarize_log(
        &self,
        state_dir: PathBuf,
    ) -> BoxFuture<'_, Result<LocalLogSummary, MachineError>> {
        let summary = LocalLogSummary {
            cluster_name: ClusterName::new("cluster.example").expect("valid"),
            node_name: NodeName::new("node2.example").expect("valid"),
            journal_revision: Some(Revision(0)),
            last_revision: Revision(4711),
            last_entry_time: Timestamp(1_795_327_674_773_264),
            voters: ["node1.example", "node2.example", "node3.example"].map(str::to_owned).into(),
            n_nodes: 4,
            n_instances: 12,
            n_unfinished: 1,
            has_cluster_key: !state_dir.ends_with("keyless"),
        };
        self.record_call(format!("kept state of {}", state_dir.display()), summary)
    }

    fn read_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<Vec<u8>, MachineError>> {
        let document = b"gantry state 1: cluster cluster.example, entry 4711\n...".to_vec();
        self.record_call(format!("read state of {}", state_dir.display()), document)
    }

    fn recover_state(&self, state_dir: PathBuf) -> BoxFuture<'_, Result<PathBuf, MachineError>> {
        let old_log_dir = state_dir.join("log-before-recovery-1");
        self.record_call(format!("recover {}", state_dir.display()), old_log_dir)
    }

    fn import_state(&self, args: ImportArgs) -> BoxFuture<'_, Result<ImportSummary, MachineError>> {
        let name = |name| NodeName::new(name).expect("valid");
        let imported = ImportSummary {
            cluster_name: ClusterName::new("cluster.example").expect("valid"),
            node_name: name("node1.example"),
            address: "192.0.2.1:1811".to_owned(),
            other_nodes: vec![name("node2.example"), name("node3.example")],
        };
        self.record_call(format!("{args:#?}"), imported)
    }

    fn run_doctor<'a>(
        &'a self,
        state_dir: PathBuf,
        report: &'a mut (dyn FnMut(Finding) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        let finding = |check, verdict, text: &str, advice: Option<&str>| Finding {
            check,
            verdict,
            detail: text.to_owned(),
            advice: advice.map(str::to_owned),
        };
        report(finding("qemu", Verdict::Ok, "QEMU emulator version 7.2.15", None));
        let load = "load the kernel module with `modprobe kvm_intel`";
        report(finding("kvm", Verdict::Warning, "/dev/kvm cannot be used", Some(load)));
        if state_dir.ends_with("broken") {
            let start = "`systemctl start gantry`";
            report(finding("daemon", Verdict::Failed, "not running", Some(start)));
        }
        self.record_call(format!("doctor {}", state_dir.display()), ())
    }

    fn list_disks(&self) -> BoxFuture<'_, Result<Vec<MachineDisk>, MachineError>> {
        let disk = |name: &str, used| MachineDisk {
            path: format!("/dev/{name}"),
            size: MiB(953_869),
            model: "ST1000".to_owned(),
            removable: false,
            used,
        };
        let disks = vec![
            disk("sda", DiskUse::Used("mounted at /".to_owned())),
            disk("sdb", DiskUse::Empty),
            disk("sdc", DiskUse::Data("ext4".to_owned())),
        ];
        self.record_call("disks".to_owned(), disks)
    }

    fn create_volume_group(
        &self,
        name: String,
        disks: Vec<String>,
    ) -> BoxFuture<'_, Result<(), MachineError>> {
        self.record_call(format!("volume group {name} on {disks:?}"), ())
    }

    fn read_installed_unit(&self) -> Option<String> {
        Some("[Service]\nExecStart=/usr/bin/gantry daemon --state-dir /var/lib/gantry\n".into())
    }

    fn node_name(&self, _state_dir: &Path) -> Option<NodeName> {
        Some(NodeName::new("node2.example").expect("valid"))
    }

    fn log_command(&self, _state_dir: &Path, line: &str) -> io::Result<bool> {
        self.logged.lock().push_str(line);
        Ok(true)
    }

    fn run_demo<'a>(
        &'a self,
        args: DemoArgs,
        print: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        print("3 nodes run");
        self.record_call(format!("{args:#?}"), ())
    }
}

/// A machine of root's on which no program is started.
impl gantry_framework::machine::workstation::Workstation for FakeMachine {
    fn is_root(&self) -> bool {
        true
    }

    fn check_for_launch(&self, _: &std::path::Path) -> Result<Vec<String>, MachineError> {
        Ok(Vec::new())
    }

    fn start_daemon<'a>(
        &'a self,
        _: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<bool, MachineError>> {
        Box::pin(async { Ok(true) })
    }

    fn remove_node<'a>(
        &'a self,
        _: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async { Ok(()) })
    }

    fn generate_ssh_key<'a>(
        &'a self,
        _: &'a std::path::Path,
    ) -> BoxFuture<'a, Result<(), MachineError>> {
        Box::pin(async { Ok(()) })
    }

    fn try_ssh(&self, _: Vec<String>) -> BoxFuture<'_, Result<Option<String>, MachineError>> {
        Box::pin(async { Ok(None) })
    }

    fn exec_ssh(&self, _: Vec<String>) -> Result<(), MachineError> {
        Ok(())
    }
}
