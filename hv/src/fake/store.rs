//! The state of all fake guests, shared by the nodes of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use gantry_host::{Blocking, Injector, Inline, RecordStore, Records, run_blocking};
use gantry_model::config::GuestSpec;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::units::MiB;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;
use uuid::Uuid;

use crate::console::ConsoleHub;
use crate::contract::{GuestChange, HvEvent};
use crate::error::HvError;
use crate::fake::outage::Outages;
use crate::test_guest::TINY_GUEST_UP;

/// The side effects of a fake hypervisor. Tests can make each one fail, crash or take time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FakeEffect {
    /// Creates a guest, stopped before its first instruction.
    Create,
    /// Lets the guest begin to execute.
    Begin,
    /// Presses the guest's power button.
    PowerButton,
    /// Kills the guest.
    Kill,
    /// Resets the guest.
    Reset,
    /// Creates a guest that waits for an incoming migration.
    Accept,
    /// Stops the guest on the source and hands its memory to the target.
    Transfer,
    /// Stops the guest and saves its memory.
    Save,
    /// Tells the guest the new size of a disk.
    ResizeDisk,
    /// Changes the memory or devices of a running guest.
    Change,
    /// Resumes the guest after a migration.
    Resume,
}

/// A guest that exists on one of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FakeGuestInfo {
    /// The name of the node that has the guest.
    pub node: String,
    /// The instance that the guest belongs to.
    pub instance: InstanceUuid,
    /// The epoch in which the guest was started.
    pub epoch: RunEpoch,
    /// False before the guest's first instruction, and after it has migrated away.
    pub executes: bool,
    /// The disk sizes that the guest sees, in the order of `disks`.
    pub disk_sizes: Vec<MiB>,
    /// The disks that are attached to the guest.
    pub disks: Vec<DiskUuid>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FakeGuest {
    pub(super) spec: GuestSpec,
    /// The guest has executed its first instruction.
    pub(super) started: bool,
    /// Ignores its power button.
    pub(super) ignores_power_button: bool,
    /// The power button was pressed, or the hypervisor is killing the guest.
    pub(super) stop_requested: bool,
    /// The `mark` of the last reset that was given one.
    pub(super) reset_mark: Option<Uuid>,
    /// The guest exists, but every attempt to read its state fails.
    pub(super) unreadable: bool,
    /// The guest is the target of a migration and has not been resumed yet.
    pub(super) incoming: bool,
    /// The memory of the incoming migration has been received.
    pub(super) memory_received: bool,
    /// The guest is stopped, and another node has received its memory.
    pub(super) migrated_away: bool,
    /// The current memory size, if the balloon has changed it.
    pub(super) balloon: Option<MiB>,
    /// The guest has suspended itself to RAM.
    pub(super) suspended: bool,
}

impl FakeGuest {
    pub(super) fn new(spec: &GuestSpec) -> Self {
        Self {
            spec: spec.clone(),
            started: false,
            ignores_power_button: false,
            stop_requested: false,
            balloon: spec.balloon,
            reset_mark: None,
            unreadable: false,
            incoming: false,
            memory_received: false,
            migrated_away: false,
            suspended: false,
        }
    }

    pub(super) fn is_executing(&self) -> bool {
        self.started && !self.migrated_away
    }
}

/// How the last guest of an instance exited on a node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct FakeExit {
    pub(super) epoch: RunEpoch,
    /// The guest had begun to execute.
    pub(super) executed: bool,
    /// The exit has been reported to the node's hypervisor.
    pub(super) reported: bool,
}

/// The newest start of an instance that has executed anywhere.
#[derive(Serialize, Deserialize)]
struct LatestStart {
    epoch: RunEpoch,
    node: String,
}

/// A hypervisor's subscription to guest events. It is dropped with the node agent.
pub(super) struct Subscription {
    pub(super) events: broadcast::Sender<HvEvent>,
    pub(super) attached: Mutex<BTreeSet<InstanceUuid>>,
}

impl Subscription {
    pub(super) fn attach(&self, instance: InstanceUuid) -> bool {
        self.attached.lock().insert(instance)
    }

    fn detach(&self, instance: InstanceUuid) -> bool {
        self.attached.lock().remove(&instance)
    }

    fn is_attached(&self, instance: InstanceUuid) -> bool {
        self.attached.lock().contains(&instance)
    }

    pub(super) fn push(&self, instance: InstanceUuid, epoch: RunEpoch, change: GuestChange) {
        // Sending fails only if nobody is subscribed.
        let _no_receiver = self.events.send(HvEvent { instance, epoch, change });
    }
}

struct Inner {
    store: RecordStore,
    blocking: Arc<dyn Blocking>,
    injector: Injector<FakeEffect>,
    outages: Outages,
    n_direct_switchovers: AtomicU64,
    watches: Mutex<BTreeMap<String, Weak<Subscription>>>,
    consoles: Mutex<BTreeMap<(String, InstanceUuid), Arc<ConsoleHub>>>,
}

/// The state of the fake guests on all nodes. Clones share that state.
#[derive(Clone)]
pub struct FakeGuestStore {
    inner: Arc<Inner>,
}

impl FakeGuestStore {
    /// Creates a store in memory, for nodes that run in one process.
    #[must_use]
    pub fn in_memory() -> Self {
        Self::with_store(RecordStore::in_memory(), Arc::new(Inline))
    }

    /// Opens a store in a directory, for daemons that share a machine. Blocks. Changes by another
    /// process cause no events until the guest is queried.
    ///
    /// # Errors
    /// `Io` if the directory cannot be created.
    pub fn in_directory(path: &Path, blocking: Arc<dyn Blocking>) -> Result<Self, HvError> {
        let store = RecordStore::in_directory(path).map_err(|source| HvError::Io {
            attempt: "create",
            path: path.to_owned(),
            source,
        })?;
        Ok(Self::with_store(store, blocking))
    }

    fn with_store(store: RecordStore, blocking: Arc<dyn Blocking>) -> Self {
        let inner = Inner {
            store,
            blocking,
            injector: Injector::default(),
            outages: Outages::new(BTreeMap::new()),
            n_direct_switchovers: AtomicU64::new(0),
            watches: Mutex::default(),
            consoles: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the fault injector for the effects on this store.
    #[must_use]
    pub fn injector(&self) -> &Injector<FakeEffect> {
        &self.inner.injector
    }

    /// How many guests the signal of a direct switchover has resumed in this process.
    #[must_use]
    pub fn n_direct_switchovers(&self) -> u64 {
        self.inner.n_direct_switchovers.load(Ordering::Relaxed)
    }

    pub(super) fn outages(&self) -> &Outages {
        &self.inner.outages
    }

    /// Returns the recorded safety violations, oldest first.
    ///
    /// # Errors
    /// `Io` or `NoThread` if the store's records cannot be accessed.
    pub async fn violations(&self) -> Result<Vec<String>, HvError> {
        self.with_lock(|store| {
            let names = store.records.names("violation.")?;
            names.iter().map(|name| Ok(store.get(name)?.unwrap_or_default())).collect()
        })
        .await
    }

    /// How often the guests of an instance have booted.
    ///
    /// # Errors
    /// `Io` or `NoThread` if the store's records cannot be accessed.
    pub async fn n_boots(&self, instance: InstanceUuid) -> Result<u64, HvError> {
        self.with_lock(move |store| Ok(store.get(&format!("boots.{instance}"))?.unwrap_or(0))).await
    }

    /// Returns all existing guests, sorted by instance and node.
    ///
    /// # Errors
    /// `Io` or `NoThread` if the store's records cannot be accessed.
    pub async fn list_guests(&self) -> Result<Vec<FakeGuestInfo>, HvError> {
        self.with_lock(|store| {
            let names = store.records.names("guest.")?;
            let running = names.iter().filter_map(|name| {
                let (instance, node) = parse_guest_key(name)?;
                let guest: io::Result<Option<FakeGuest>> = store.get(name);
                Some(guest.map(|guest| {
                    let executes = guest.as_ref().is_some_and(FakeGuest::is_executing);
                    let spec = guest.map(|guest| guest.spec);
                    let epoch = spec.as_ref().map(|spec| spec.epoch).unwrap_or_default();
                    let disks = spec.into_iter().flat_map(|spec| spec.disks);
                    let (disk_sizes, disks) = disks.map(|disk| (disk.size, disk.uuid)).unzip();
                    FakeGuestInfo {
                        node: node.to_owned(),
                        instance,
                        epoch,
                        executes,
                        disk_sizes,
                        disks,
                    }
                }))
            });
            running.collect()
        })
        .await
    }

    pub(super) fn subscribe(&self, node: &str, watch: &Arc<Subscription>) {
        let mut watches = self.inner.watches.lock();
        watches.insert(node.to_owned(), Arc::downgrade(watch));
    }

    /// Stops sending events to a node, because its agent is gone.
    pub(super) fn unsubscribe(&self, node: &str) {
        self.inner.watches.lock().remove(node);
    }

    fn subscription(&self, node: &str) -> Option<Arc<Subscription>> {
        let watches = self.inner.watches.lock();
        watches.get(node)?.upgrade()
    }

    /// Returns the console of a guest. As with a real guest, output from before this process saw
    /// the guest is lost.
    pub(super) fn console(&self, node: &str, instance: InstanceUuid) -> Arc<ConsoleHub> {
        let mut consoles = self.inner.consoles.lock();
        let hub = consoles.entry((node.to_owned(), instance)).or_insert_with(|| {
            // A strong reference would form a cycle.
            let guest_store = Arc::downgrade(&self.inner);
            let node = node.to_owned();
            ConsoleHub::with_handler(Arc::new(move |keys: &[u8]| {
                if let Some(inner) = guest_store.upgrade() {
                    FakeGuestStore { inner }.press_keys(&node, instance, keys);
                }
            }))
        });
        Arc::clone(hub)
    }

    fn press_keys(&self, node: &str, instance: InstanceUuid, keys: &[u8]) {
        let pressed = self.inner.store.with_exclusive_access(|records| {
            let mut store = LockedStore { guest_store: self, records };
            keys.iter().try_for_each(|key| store.press_key(node, instance, *key))
        });
        if let Err(error) = pressed {
            tracing::warn!(%instance, %error, "a key did not reach a fake guest");
        }
    }

    /// Runs `work` with exclusive access to the store.
    pub(super) async fn with_lock<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LockedStore<'_, '_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, HvError> {
        let guest_store = self.clone();
        run_blocking(&*self.inner.blocking, move || {
            guest_store.inner.store.with_exclusive_access(|records| {
                work(&mut LockedStore { guest_store: &guest_store, records })
            })
        })
        .await
        .map_err(|source| HvError::NoThread { source })?
        .map_err(|source| HvError::Io {
            attempt: "change",
            path: "the fake guests".into(),
            source,
        })
    }
}

/// Who shut a guest down, if it did not crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    ByGuest,
    ByHypervisor,
}

/// Exclusive access to the store.
pub(super) struct LockedStore<'w, 'r> {
    guest_store: &'w FakeGuestStore,
    pub(super) records: &'w mut Records<'r>,
}

impl LockedStore<'_, '_> {
    pub(super) fn get<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(bytes) = self.records.get(name)? else { return Ok(None) };
        gantry_wire::decode(&bytes).map(Some).map_err(io::Error::other)
    }

    pub(super) fn put<T: Serialize>(&mut self, name: &str, value: &T) -> io::Result<()> {
        let bytes = gantry_wire::encode(value).map_err(io::Error::other)?;
        self.records.put(name, &bytes)
    }

    pub(super) fn guest(
        &self,
        node: &str,
        instance: InstanceUuid,
    ) -> io::Result<Option<FakeGuest>> {
        self.get(&guest_key(node, instance))
    }

    pub(super) fn instances_on(&self, node: &str) -> io::Result<Vec<InstanceUuid>> {
        let mut instances = BTreeSet::new();
        for prefix in ["guest.", "end."] {
            for name in self.records.names(prefix)? {
                let name = name.replacen(prefix, "guest.", 1);
                let on_node = parse_guest_key(&name).filter(|(_, guest_node)| *guest_node == node);
                instances.extend(on_node.map(|(instance, _)| instance));
            }
        }
        Ok(instances.into_iter().collect())
    }

    pub(super) fn nodes_with(&self, instance: InstanceUuid) -> io::Result<Vec<String>> {
        let names = self.records.names(&format!("guest.{instance}."))?;
        let nodes = names.iter().filter_map(|name| parse_guest_key(name));
        Ok(nodes.map(|(_, node)| node.to_owned()).collect())
    }

    pub(super) fn update_guest(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        change: impl FnOnce(&mut FakeGuest),
    ) -> io::Result<Option<FakeGuest>> {
        let Some(mut guest) = self.guest(node, instance)? else { return Ok(None) };
        change(&mut guest);
        self.put(&guest_key(node, instance), &guest)?;
        Ok(Some(guest))
    }

    pub(super) fn last_exit(
        &self,
        node: &str,
        instance: InstanceUuid,
    ) -> io::Result<Option<FakeExit>> {
        self.get(&exit_key(node, instance))
    }

    /// Records that the last exit has been reported.
    pub(super) fn mark_exit_reported(
        &mut self,
        node: &str,
        instance: InstanceUuid,
    ) -> io::Result<()> {
        let Some(end) = self.last_exit(node, instance)? else { return Ok(()) };
        self.put(&exit_key(node, instance), &FakeExit { reported: true, ..end })
    }

    pub(super) fn record_violation(&mut self, text: &str) -> io::Result<()> {
        let number = self.records.names("violation.")?.len();
        tracing::error!(text, "a violation in a fake backend");
        self.put(&format!("violation.{number:08}"), &text.to_owned())
    }

    pub(super) fn count_direct_switchover(&self) {
        self.guest_store.inner.n_direct_switchovers.fetch_add(1, Ordering::Relaxed);
    }

    /// Creates a guest. If the instance already has one, records a violation and proceeds.
    pub(super) fn create(&mut self, node: &str, spec: &GuestSpec) -> io::Result<()> {
        let instance = spec.instance;
        for other in self.nodes_with(instance)? {
            let epoch = spec.epoch;
            // A start does not wait for every node to which a guest has ever migrated. What remains
            // there is harmless if it holds no disk: resuming it is a violation of its own.
            let is_harmless = self.guest(&other, instance)?.is_some_and(|old| {
                (old.incoming || old.migrated_away)
                    && old.spec.epoch < epoch
                    && old.spec.disks.is_empty()
            });
            if is_harmless && other != node {
                continue;
            }
            self.record_violation(&format!(
                "guest {instance} (epoch {epoch}) made on {node} while it exists on {other}"
            ))?;
        }
        self.put_guest(node, FakeGuest::new(spec))
    }

    pub(super) fn put_guest(&mut self, node: &str, guest: FakeGuest) -> io::Result<()> {
        let instance = guest.spec.instance;
        self.put(&guest_key(node, instance), &guest)?;
        let mut consoles = self.guest_store.inner.consoles.lock();
        consoles.remove(&(node.to_owned(), instance));
        Ok(())
    }

    /// Allows this epoch to start once more on this node without a violation. Does nothing unless
    /// the latest start had this epoch and this node.
    pub(super) fn allow_restart(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> io::Result<()> {
        let begun_name = format!("begun.{instance}");
        let latest: Option<LatestStart> = self.get(&begun_name)?;
        if latest.is_some_and(|latest| latest.epoch == epoch && latest.node == node) {
            self.records.remove(&begun_name)?;
        }
        Ok(())
    }

    /// Lets a guest execute its first instruction.
    pub(super) fn begin(&mut self, node: &str, instance: InstanceUuid) -> io::Result<()> {
        let Some(guest) = self.update_guest(node, instance, |guest| guest.started = true)? else {
            return Ok(());
        };
        let epoch = guest.spec.epoch;
        self.record_start(node, instance, epoch)?;
        self.send_event(node, instance, epoch, GuestChange::Started);
        self.boot(node, instance)
    }

    /// Records the latest start of an instance. A start whose epoch is not higher than all earlier
    /// ones is a violation.
    pub(super) fn record_start(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> io::Result<()> {
        self.discard_suspensions(node, instance)?;
        let begun_name = format!("begun.{instance}");
        let latest: Option<LatestStart> = self.get(&begun_name)?;
        if let Some(latest) = latest.as_ref().filter(|latest| latest.epoch >= epoch) {
            let old_node = &latest.node;
            let old_epoch = latest.epoch;
            self.record_violation(&format!(
                "guest {instance} began epoch {epoch} on {node} after epoch {old_epoch} on \
                 {old_node}"
            ))?;
        }
        if latest.is_none_or(|latest| latest.epoch < epoch) {
            self.put(&begun_name, &LatestStart { epoch, node: node.to_owned() })?;
        }
        Ok(())
    }

    /// The epoch of the newest start of an instance that has executed anywhere.
    pub(super) fn latest_epoch(&self, instance: InstanceUuid) -> io::Result<Option<RunEpoch>> {
        let latest: Option<LatestStart> = self.get(&format!("begun.{instance}"))?;
        Ok(latest.map(|latest| latest.epoch))
    }

    /// Records a violation if a start with a higher epoch has already executed.
    pub(super) fn check_newest(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> io::Result<()> {
        let newest: Option<LatestStart> = self.get(&format!("begun.{instance}"))?;
        if let Some(newest) = newest.filter(|newest| newest.epoch > epoch) {
            let other = newest.node;
            let later = newest.epoch;
            self.record_violation(&format!(
                "guest {instance} resumed epoch {epoch} on {node} after epoch {later} on \
                 {other}"
            ))?;
        }
        Ok(())
    }

    fn boot(&mut self, node: &str, instance: InstanceUuid) -> io::Result<()> {
        let name = format!("boots.{instance}");
        let boots = self.get::<u64>(&name)?.unwrap_or(0) + 1;
        self.put(&name, &boots)?;
        self.print_to_console(node, instance, &format!("{TINY_GUEST_UP}{boots}"));
        Ok(())
    }

    fn print_to_console(&self, node: &str, instance: InstanceUuid, line: &str) {
        self.guest_store.console(node, instance).push_output(format!("{line}\r\n").as_bytes());
    }

    pub(super) fn reset(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        mark: Option<Uuid>,
    ) -> io::Result<()> {
        let last_mark = self.guest(node, instance)?.and_then(|guest| guest.reset_mark);
        if mark.is_some() && mark == last_mark {
            self.record_violation(&format!(
                "guest {instance} was reset twice on {node} for one reboot"
            ))?;
        }
        let marked = self.update_guest(node, instance, |guest| {
            guest.reset_mark = mark.or(guest.reset_mark);
        })?;
        let Some(guest) = marked else { return Ok(()) };
        self.send_event(node, instance, guest.spec.epoch, GuestChange::Reset);
        self.boot(node, instance)
    }

    pub(super) fn press_power_button(
        &mut self,
        node: &str,
        instance: InstanceUuid,
    ) -> io::Result<()> {
        match self.update_guest(node, instance, |guest| guest.stop_requested = true)? {
            Some(guest) if guest.started && !guest.ignores_power_button => {
                self.print_to_console(node, instance, "POWERDOWN");
                self.terminate(node, instance, Some(Shutdown::ByGuest))
            }
            _ => Ok(()),
        }
    }

    fn press_key(&mut self, node: &str, instance: InstanceUuid, key: u8) -> io::Result<()> {
        match key {
            b'q' => self.terminate(node, instance, Some(Shutdown::ByGuest)),
            b'r' => self.reset(node, instance, None),
            b'i' => {
                let changed = self.update_guest(node, instance, |guest| {
                    guest.ignores_power_button = !guest.ignores_power_button;
                })?;
                if let Some(guest) = changed {
                    self.print_to_console(
                        node,
                        instance,
                        &format!("IGNORE {}", u8::from(guest.ignores_power_button)),
                    );
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Removes the guest, records its exit and sends the events. `shutdown` is `None` for a crash.
    pub(super) fn terminate(
        &mut self,
        node: &str,
        instance: InstanceUuid,
        shutdown: Option<Shutdown>,
    ) -> io::Result<()> {
        let Some(guest) = self.guest(node, instance)? else { return Ok(()) };
        let epoch = guest.spec.epoch;
        let executed = guest.started;
        let watcher = self.guest_store.subscription(node);
        let reported = watcher.as_ref().is_some_and(|watch| watch.is_attached(instance));
        self.put(&exit_key(node, instance), &FakeExit { epoch, executed, reported })?;
        self.records.remove(&guest_key(node, instance))?;
        if let Some(shutdown) = shutdown.filter(|_| executed) {
            let by_guest = shutdown == Shutdown::ByGuest;
            let change = GuestChange::Shutdown { guest: by_guest, requested: guest.stop_requested };
            self.send_event(node, instance, epoch, change);
        }
        if executed {
            self.send_event(
                node,
                instance,
                epoch,
                GuestChange::Exited { detail: String::new(), signal: None },
            );
        }
        if let Some(watch) = watcher {
            watch.detach(instance);
        }
        let mut consoles = self.guest_store.inner.consoles.lock();
        if let Some(hub) = consoles.remove(&(node.to_owned(), instance)) {
            hub.close();
        }
        Ok(())
    }

    pub(super) fn send_event(
        &self,
        node: &str,
        instance: InstanceUuid,
        epoch: RunEpoch,
        change: GuestChange,
    ) {
        if let Some(watch) =
            self.guest_store.subscription(node).filter(|watch| watch.is_attached(instance))
        {
            watch.push(instance, epoch, change);
        }
    }
}

fn guest_key(node: &str, instance: InstanceUuid) -> String {
    format!("guest.{instance}.{node}")
}

fn exit_key(node: &str, instance: InstanceUuid) -> String {
    format!("end.{instance}.{node}")
}

fn parse_guest_key(name: &str) -> Option<(InstanceUuid, &str)> {
    let (instance, node) = name.strip_prefix("guest.")?.split_once('.')?;
    Some((instance.parse().ok()?, node))
}
