//! Post-copy under real QEMU, with a guest that writes faster than its memory is sent.

use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_hv::conformance::Fixture;
use gantry_hv::{
    DeadlineHandle, Device, Endpoint, HvError, Hypervisor, MigrationChannel, OutgoingMigration,
    Progress,
};
use gantry_model::config::GuestSpec;
use gantry_model::params::SecurityModel;
use gantry_model::rpc::calls::MigrationLimits;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{TEST_TIMEOUT, with_params};

/// The delay per chunk once the budget is spent, until the guest has started on the target.
const THROTTLE_DELAY: Duration = Duration::from_millis(50);

/// A network that breaks when it has carried `budget` more bytes to the new node. QEMU exits if
/// that happens while it loads the devices, so until `may_break` the network only becomes slow.
struct BreakingNetwork {
    endpoint: Endpoint,
    target: Arc<dyn Hypervisor>,
    incoming: GuestSpec,
    budget: Arc<AtomicUsize>,
    n_opened: AtomicUsize,
    may_break: watch::Receiver<bool>,
    is_broken: watch::Sender<bool>,
}

impl MigrationChannel for BreakingNetwork {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        Box::pin(async {
            let migration = self.target.capabilities().live_migration.expect("kvm moves guests");
            let post_copy = migration.post_copy().expect("kvm has it");
            let mut target_end = match self.n_opened.fetch_add(1, Ordering::Relaxed) {
                0 => self.endpoint.open().await?,
                _ => post_copy.reconnect(self.incoming.instance, self.incoming.epoch).await?,
            };
            let (mut proxy_end, source_end) = UnixStream::pair().expect("sockets");
            let budget = Arc::clone(&self.budget);
            let is_broken = self.is_broken.clone();
            let mut may_break = self.may_break.clone();
            budget.store(usize::MAX, Ordering::Relaxed);
            gantry_tasks::spawn_once(async move {
                let (mut from, mut back) = proxy_end.split();
                let (mut requests, mut to) = target_end.split();
                let forward = async {
                    let mut chunk = vec![0; 65_536];
                    let mut is_spent = false;
                    while let Ok(n_bytes @ 1..) = from.read(&mut chunk).await {
                        is_spent |= budget.fetch_sub(n_bytes, Ordering::Relaxed) <= n_bytes;
                        let breaks = is_spent
                            && timeout(
                                THROTTLE_DELAY,
                                may_break.wait_for(|is_allowed| *is_allowed),
                            )
                            .await
                            .is_ok();
                        if breaks || to.write_all(&chunk[..n_bytes]).await.is_err() {
                            break;
                        }
                    }
                };
                tokio::select! {
                    biased;
                    _ = tokio::io::copy(&mut requests, &mut back) => {}
                    () = forward => {}
                }
                is_broken.send_replace(true);
            });
            Ok(source_end)
        })
    }
}

fn outgoing_migration(incoming: &GuestSpec) -> OutgoingMigration {
    OutgoingMigration {
        instance: incoming.instance,
        epoch: incoming.epoch,
        live: true,
        with_disks: false,
        limits: MigrationLimits::from_hvparams(&incoming.hvparams),
        timeout: DeadlineHandle::default().deadline(),
        progress: watch::Sender::new(Progress::default()),
    }
}

/// Checks that the guest keeps printing `BUSY`. The guest verifies all its pages between two lines.
async fn assert_busy(hv: &dyn Hypervisor, spec: &GuestSpec) {
    let mut lines = BufReader::new(hv.console(spec.instance).await.expect("a console")).lines();
    for _ in 0..3 {
        let line = timeout(TEST_TIMEOUT, lines.next_line()).await.expect("it goes on");
        let line = line.expect("reads").expect("it runs");
        assert!("BUSY".ends_with(&line), "{line}");
    }
}

// covers: H64 H163
#[tokio::test]
#[ignore = "needs QEMU and root"]
async fn a_busy_guest_arrives_although_the_network_breaks_after_the_switch() {
    let mut first = KvmFixture::new();
    let second = KvmFixture::new();
    let (spec, disks) = first.guest();
    let Device::Path(disk) = &disks[0] else { panic!("a file") };
    let disk = std::fs::File::options().write(true).open(disk).expect("opens");
    disk.write_all_at(include_bytes!("../../guest/busy.img"), 0).expect("written");
    // QEMU 7.2 can handle page faults only as root; `cargo xtask lab kvm` has isolated guests.
    let spec = with_params(GuestSpec { memory: MiB(32), ..spec }, |params| {
        params.migration_caps = "postcopy-ram".into();
        params.security_model = SecurityModel::None;
        params.migration_bandwidth = 32;
    });
    let [old, new] = [first.hypervisor(), second.hypervisor()];
    old.start(&spec, &disks).await.expect("starts");
    assert_busy(&*old, &spec).await;
    let [source, target] = [&old, &new].map(|hv| hv.capabilities().live_migration.expect("moves"));
    let [sender, receiver] =
        [source, target].map(|migration| migration.post_copy().expect("kvm has it"));
    let incoming = GuestSpec { epoch: spec.epoch.next(), ..spec.clone() };
    let endpoint = target.accept(&incoming, &disks).await.expect("root may use userfaultfd");
    let instance = spec.instance;
    let (has_begun, may_break) = watch::channel(false);
    let network = BreakingNetwork {
        endpoint,
        target: Arc::clone(&new),
        incoming: incoming.clone(),
        budget: Arc::default(),
        n_opened: AtomicUsize::new(0),
        may_break,
        is_broken: watch::Sender::new(false),
    };

    let outgoing = outgoing_migration(&incoming);
    let mut progress = outgoing.progress.subscribe();
    tokio::select! {
        biased;
        sent = source.migrate(outgoing, &network) => panic!("it has ended early: {sent:?}"),
        _ = progress.wait_for(|current| current.should_switch) => {}
    }
    sender.switch(instance).await.expect("switches");
    network.budget.store(8 << 20, Ordering::Relaxed);
    target.resume(instance, incoming.epoch).await.expect("begins");
    has_begun.send_replace(true);
    network.is_broken.subscribe().wait_for(|is_broken| *is_broken).await.expect("breaks");
    let state = async || old.query(instance).await.expect("asks").expect("exists").state;
    assert_eq!(state().await, GuestState::Leaving);
    source.resume(instance, spec.epoch).await.expect_err("there is no way back");
    target.resume(instance, incoming.epoch).await.expect("repeated, it changes nothing");
    assert!(receiver.lacks_memory(instance).await.expect("asks"));

    sender.send_rest(outgoing_migration(&incoming), &network).await.expect("complete");
    assert!(network.n_opened.into_inner() > 1);
    assert_busy(&*new, &spec).await;
}
