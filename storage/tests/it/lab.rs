//! The conformance suites for thin volumes, ZFS, a SAN, DRBD, Ceph, Gluster and providers.
//!
//! They need the real software, which `cargo xtask lab conformance` sets up. That command passes
//! the group or pool in `GANTRY_TEST_VG`. DRBD replicas have a peer only in the `pair` module.
//!
//! covers: D3 D6 D7 D8 D71 D74 D75 D76 D81 D82 D83

mod lvm;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandRunner, Pool, RealRunner};
use gantry_model::config::disks::{DrbdLink, GLUSTER_DIRECTORY, PORT_FIRST, SharedSecret};
use gantry_model::config::{DiskLocation, DiskMode, DiskTemplate, Replica, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::search_paths::EXTSTORAGE_SEARCH_PATH;
use gantry_model::units::MiB;
use gantry_storage::conformance::StorageFixture;
use gantry_storage::{
    AllowedPaths, DrbdStorage, ExtStorage, GlusterStorage, LvmStorage, RbdStorage, Storage,
    ThinStorage, ZfsStorage,
};
use uuid::Uuid;

static NEXT_MINOR: AtomicU16 = AtomicU16::new(0);

struct LabFixture {
    template: DiskTemplate,
    dir: tempfile::TempDir,
    group: String,
    n_files: u32,
}

impl LabFixture {
    fn new(template: DiskTemplate) -> Self {
        let group = std::env::var("GANTRY_TEST_VG").expect("the lab sets GANTRY_TEST_VG");
        Self { template, dir: tempfile::tempdir().expect("tempdir"), group, n_files: 0 }
    }

    fn location_for(&self, uuid: Uuid) -> DiskLocation {
        let group = self.group.clone();
        let name = format!("{uuid}.disk0");
        match self.template {
            DiskTemplate::Thin => DiskLocation::Thin { group, name },
            DiskTemplate::San => DiskLocation::San { group, name },
            DiskTemplate::Zfs => DiskLocation::Zfs { pool: group, name },
            DiskTemplate::Rbd => {
                let pool = "rbd".into();
                let namespace = "guests".into();
                let user = "admin".into();
                DiskLocation::Rbd { pool, namespace, name, user, userspace: false }
            }
            DiskTemplate::Gluster => {
                let path = format!("{GLUSTER_DIRECTORY}/gv0/ganeti/{name}");
                DiskLocation::Gluster {
                    host: "lab1".into(),
                    port: 24_007,
                    volume: "gv0".into(),
                    path,
                }
            }
            DiskTemplate::Ext => {
                let parameters = BTreeMap::from([("dir".into(), "/srv/volumes".into())]);
                DiskLocation::Ext {
                    provider: "loop".into(),
                    name,
                    parameters,
                    userspace: false,
                    label: None,
                }
            }
            _ => {
                let minor = NEXT_MINOR.fetch_add(1, Ordering::Relaxed);
                let link = Box::new(DrbdLink {
                    minor,
                    port: PORT_FIRST + minor,
                    salt: SharedSecret("secret".into()),
                    addresses: ["127.0.0.1".into(), "127.0.0.2".into()],
                    ..DrbdLink::default()
                });
                let meta_group = group.clone();
                let meta_name = format!("{name}_meta");
                DiskLocation::Drbd { group, name: name + "_data", meta_group, meta_name, link }
            }
        }
    }
}

impl StorageFixture for LabFixture {
    fn storage(&self) -> Arc<dyn Storage> {
        let runner = Arc::new(RealRunner);
        let pool = Arc::new(Pool);
        let dir = self.dir.path();
        let lvm = Arc::new(LvmStorage::new(runner.clone()));
        match self.template {
            DiskTemplate::Thin => Arc::new(ThinStorage::new(lvm)),
            DiskTemplate::San => crate::san::start(runner, dir),
            DiskTemplate::Zfs => Arc::new(ZfsStorage::new(runner, pool)),
            DiskTemplate::Rbd => Arc::new(RbdStorage::new(runner)),
            DiskTemplate::Gluster => {
                Arc::new(GlusterStorage::new(runner, pool, AllowedPaths::new(dir.join("paths"))))
            }
            DiskTemplate::Ext => {
                let providers = EXTSTORAGE_SEARCH_PATH.map(PathBuf::from).to_vec();
                Arc::new(ExtStorage::new(runner, pool, providers, dir.join("attached")))
            }
            _ => Arc::new(DrbdStorage::new(runner, lvm).with_peer_timeout(Duration::ZERO)),
        }
    }

    fn disk(&mut self, size: MiB) -> Volume {
        let uuid = DiskUuid(Uuid::new_v4());
        let instance = InstanceUuid(Uuid::nil());
        let mode = DiskMode::Rw;
        let replica = self.template.is_mirrored().then_some(Replica::Primary);
        Volume {
            uuid,
            instance,
            index: 0,
            size,
            mode,
            replica,
            firmware: None,
            location: self.location_for(uuid.0),
        }
    }

    fn oversized_disk(&mut self) -> Volume {
        self.disk(MiB(1024 * 1024))
    }

    fn create_image_file(&mut self, bytes: &[u8]) -> PathBuf {
        self.n_files += 1;
        let path = self.dir.path().join(format!("image{}", self.n_files));
        std::fs::write(&path, bytes).expect("writes");
        path
    }

    /// `storage` creates a new backend on every call anyway.
    fn restart(&mut self) {}

    /// Creates DRBD's data volume but not its metadata volume. The other backends are atomic.
    fn create_partially<'a>(&'a mut self, disk: &'a Volume) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let [(group, name), _] = disk.location.logical_volumes()[..] else { return };
            let args = ["lvcreate", "-y", "-L", &format!("{}m", disk.size.0), "-n", name, group];
            RealRunner.run(Command::new("/sbin/lvm").args(args)).await.expect("created");
        })
    }
}

macro_rules! suites {
    ($($module:ident: $template:ident $($suite:ident)*;)*) => {
        $(mod $module {
            use super::*;
            fn fixture() -> LabFixture {
                LabFixture::new(DiskTemplate::$template)
            }
            gantry_storage::conformance_tests!(fixture, ignore = "needs a lab machine");
            $(gantry_storage::$suite!(fixture, ignore = "needs a lab machine");)*
        })*
    };
}

// A replica grows only together with its peer.
suites! {
    drbd: Drbd capacity_tests;
    thin: Thin capacity_tests growth_tests growth_capacity_tests snapshot_tests user_snapshot_tests;
    zfs: Zfs capacity_tests growth_tests growth_capacity_tests snapshot_tests user_snapshot_tests;
    san: San capacity_tests growth_tests growth_capacity_tests;
    rbd: Rbd growth_tests user_snapshot_tests;
    gluster: Gluster growth_tests;
    ext: Ext growth_tests;
}

/// DRBD between the machines lab1, which runs the tests, and lab2, which runs `serves_the_peer`.
mod pair {
    use gantry_storage::conformance::mirror::{MirrorFixture, Reply, Request, serve};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const PEER: &str = "192.0.2.2:1899";
    const REPLICATION_ADDRESSES: [&str; 2] = ["198.51.100.1", "198.51.100.2"];

    struct Machines(LabFixture, Volume);

    fn machines() -> Machines {
        let mut fixture = LabFixture::new(DiskTemplate::Drbd);
        let mut disk = fixture.disk(MiB(8));
        let link = disk.location.link_mut().expect("is DRBD");
        link.addresses = REPLICATION_ADDRESSES.map(Into::into);
        // By default, DRBD needs ten seconds to notice a cut link and ten more to reconnect.
        link.parameters.net_custom = Some("--ping-int=2 --connect-int=2".into());
        Machines(fixture, disk)
    }

    async fn read<T: serde::de::DeserializeOwned>(stream: &mut TcpStream) -> T {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.expect("received");
        serde_json::from_slice(&bytes).expect("is JSON")
    }

    async fn write(stream: &mut TcpStream, message: impl serde::Serialize) {
        stream.write_all(&serde_json::to_vec(&message).expect("is JSON")).await.expect("sent");
        stream.shutdown().await.expect("sent");
    }

    impl MirrorFixture for Machines {
        fn send(&self, replica: Replica, request: Request) -> BoxFuture<'_, Reply> {
            let disk = Volume { replica: Some(replica), ..self.1.clone() };
            Box::pin(async move {
                if replica == Replica::Primary {
                    return serve(&*self.0.storage(), &disk, request).await;
                }
                let mut stream = TcpStream::connect(PEER).await.expect("the peer listens");
                write(&mut stream, (disk, request)).await;
                read(&mut stream).await
            })
        }

        fn set_link(&self, is_up: bool) -> BoxFuture<'_, ()> {
            let args =
                ["route", if is_up { "del" } else { "add" }, "blackhole", REPLICATION_ADDRESSES[1]];
            Box::pin(async move {
                RealRunner.run(Command::new("/bin/ip").args(args)).await.expect("changed");
            })
        }
    }

    /// Serves requests for the secondary replica until it is killed.
    #[tokio::test]
    #[ignore = "needs a lab machine"]
    async fn serves_the_peer() {
        let fixture = LabFixture::new(DiskTemplate::Drbd);
        let storage = fixture.storage();
        let listener = TcpListener::bind(PEER).await.expect("listens");
        loop {
            let (mut stream, _) = listener.accept().await.expect("accepted");
            let (disk, request): (Volume, Request) = read(&mut stream).await;
            write(&mut stream, serve(&*storage, &disk, request).await).await;
        }
    }

    gantry_storage::mirror_tests!(machines, ignore = "needs a lab machine");
}
