//! Tests of the grants and streams that a node offers, from the side of a peer.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use gantry_link::sim::{SimConfig, SimNetwork};
use gantry_link::{BulkError, BulkStream, Link as _};
use gantry_model::config::exports::HANDSHAKE_SECRET_KEY;
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid};
use gantry_model::rpc::calls::{DiskOffer, DiskVersion, NodeExport};
use gantry_runtime::{BulkKind, Platform, System, SystemConfig, simulate};
use gantry_storage::DumpReader;
use gantry_storage::conformance::new_disk;
use gantry_wire::{Access, BootId, Role};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::actor_failures::{SlowPool, kill_service};
use crate::fixture::*;

const PEER: NodeUuid = NodeUuid(Uuid::from_u128(0xb));
const DISK_BYTES: usize = 1 << 20;

/// The header of a stream that reads a disk.
#[derive(Serialize, Deserialize)]
struct DiskPart {
    disk: DiskUuid,
    stripe: Stripe,
    compression: u8,
}

#[derive(Serialize, Deserialize)]
struct Stripe {
    bytes: Range<u64>,
    n_stripes: u8,
}

impl BulkKind for DiskPart {
    const KIND: &'static str = "disk-part";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

/// The header of a stream that carries a dump.
#[derive(Serialize, Deserialize)]
struct DumpFile {
    instance: InstanceUuid,
    file: String,
    is_written: bool,
    compression: u8,
}

impl BulkKind for DumpFile {
    const KIND: &'static str = "dump";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

/// The header of a stream from another cluster.
#[derive(Serialize, Deserialize)]
struct CrossClusterRequest {
    secret: String,
    file: Option<String>,
    compression: u8,
}

impl BulkKind for CrossClusterRequest {
    const KIND: &'static str = "cross-cluster";
    const ACCESS: Access = Access::Join;
    type Header = Self;
}

/// A node with a full disk and slow I/O, and a peer that is connected to it.
struct Pair {
    pool: SlowPool,
    fixture: Fixture,
    node: Node,
    peer: System,
    _network: SimNetwork,
}

impl Pair {
    /// Uses step 1.
    async fn start() -> Self {
        let pool = SlowPool::default();
        let fixture = pool.fixture();
        let node = fixture.boot().await;
        node.call_ok(&message(1, new_disk(&disk(&fixture)))).await;
        std::fs::write(fixture.disk_path(), vec![1; DISK_BYTES]).expect("written");
        let network = SimNetwork::new(1, SimConfig::default());
        let config = SystemConfig { node: PEER.into(), boot: BootId(Uuid::from_u128(1)) };
        let peer = System::new(Platform::simulated(100), config);
        let start_link = |system: &System| {
            network.start(system.node(), Role::Node, system.boot(), system.inbound())
        };
        node.system.attach(Arc::new(start_link(&node.system)));
        node.agent.connect().expect("it has a link");
        let link = start_link(&peer);
        link.add_peer(NODE.into(), vec![network.addr(NODE.into())]);
        peer.attach(Arc::new(link));
        Self { pool, fixture, node, peer, _network: network }
    }

    async fn offer_disk(&self, seq: u32, to: Option<NodeUuid>) {
        let offer = DiskOffer { disk: disk(&self.fixture), version: DiskVersion::Current, to };
        self.node.call_ok(&message(seq, offer)).await;
    }

    async fn open_disk(&self) -> Result<BulkStream, BulkError> {
        let disk = disk(&self.fixture).uuid;
        let stripe = Stripe { bytes: 0..DISK_BYTES as u64, n_stripes: 1 };
        let part = DiskPart { disk, stripe, compression: 0 };
        self.peer.bulk().open::<DiskPart>(NODE.into(), &part).await
    }

    /// Opens the disk, and returns once the node is working on the stream.
    async fn start_reading_disk(&self) -> BulkStream {
        let n_earlier = self.pool.n_started();
        let stream = self.open_disk().await.expect("admitted");
        self.pool.wait_for_start(n_earlier + 1).await;
        stream
    }

    async fn assert_disk_is_refused(&self) {
        let error = self.open_disk().await.expect_err("not offered");
        assert!(matches!(error, BulkError::Refused { .. }), "{error}");
    }

    async fn assert_disk_is_sent(&self) {
        let stream = self.open_disk().await.expect("admitted");
        assert!(read_to_end(stream).await.expect("complete").len() > DISK_BYTES);
    }

    async fn open_dump(&self) -> BulkStream {
        let file = "dump".to_owned();
        let dump = DumpFile { instance: WEB1, file, is_written: true, compression: 0 };
        self.peer.bulk().open::<DumpFile>(NODE.into(), &dump).await.expect("admitted")
    }
}

async fn read_to_end(mut stream: BulkStream) -> Result<Vec<u8>, BulkError> {
    let mut received = Vec::new();
    while let Some(bytes) = stream.reader.read().await? {
        received.extend_from_slice(&bytes);
    }
    Ok(received)
}

#[test]
fn a_disk_is_sent_only_to_the_node_that_it_is_offered_to() {
    simulate(async {
        let pair = Pair::start().await;
        pair.assert_disk_is_refused().await;
        pair.offer_disk(2, Some(PEER)).await;
        pair.assert_disk_is_sent().await;
        pair.offer_disk(3, Some(NodeUuid(Uuid::from_u128(0xc)))).await;
        pair.assert_disk_is_refused().await;
    });
}

#[test]
fn a_revocation_aborts_the_streams_of_its_grant() {
    simulate(async {
        let pair = Pair::start().await;
        pair.offer_disk(2, Some(PEER)).await;
        let stream = pair.start_reading_disk().await;
        pair.offer_disk(3, None).await;
        read_to_end(stream).await.expect_err("aborted");
        pair.assert_disk_is_refused().await;
    });
}

#[test]
fn a_killed_stream_affects_neither_other_streams_nor_its_grant() {
    simulate(async {
        let pair = Pair::start().await;
        pair.offer_disk(2, Some(PEER)).await;
        let killed = pair.start_reading_disk().await;
        let other = pair.open_disk().await.expect("admitted");
        let actor = format!("transfers/disk-{}", disk(&pair.fixture).uuid);
        kill_service(&pair.node.system, &actor).await;
        read_to_end(killed).await.expect_err("aborted");
        assert!(read_to_end(other).await.expect("complete").len() > DISK_BYTES);
        pair.assert_disk_is_sent().await;
    });
}

#[test]
fn a_killed_transfers_actor_ends_all_grants_until_they_are_renewed() {
    simulate(async {
        let pair = Pair::start().await;
        pair.offer_disk(2, Some(PEER)).await;
        let stream = pair.start_reading_disk().await;
        kill_service(&pair.node.system, "transfers").await;
        read_to_end(stream).await.expect_err("aborted");
        pair.assert_disk_is_refused().await;
        pair.offer_disk(3, Some(PEER)).await;
        pair.assert_disk_is_sent().await;
    });
}

#[test]
fn a_dump_is_written_again_only_after_the_thread_of_a_killed_stream_has_ended() {
    simulate(async {
        let pair = Pair::start().await;
        let begin = NodeExport::Begin { name: spec(1).name, instance: WEB1, from: PEER };
        pair.node.call_ok(&message(2, begin)).await;
        let n_earlier = pair.pool.n_started();
        let _killed = pair.open_dump().await;
        pair.pool.wait_for_start(n_earlier + 1).await;
        kill_service(&pair.node.system, &format!("transfers/dump-{WEB1}")).await;

        let mut stream = pair.open_dump().await;
        let image = File::open(pair.fixture.image()).expect("opens");
        let mut reader = DumpReader::new(image, u64::MAX, 0);
        while let Some(frame) = reader.next_frame().expect("read") {
            stream.writer.write(frame).await.expect("sent");
        }
        stream.writer.finish().await.expect("sent");
        assert_eq!(read_to_end(stream).await.expect("answered"), [0], "the status is success");
        let dump = std::fs::read(pair.fixture.dir.path().join("export/.new/web1/dump"));
        assert_eq!(dump.expect("read"), std::fs::read(pair.fixture.image()).expect("read"));
        assert!(!pair.pool.has_overlapped());
    });
}

#[test]
fn the_start_of_a_guest_ends_its_move_to_another_cluster() {
    simulate(async {
        let pair = Pair::start().await;
        let disk = disk(&pair.fixture);
        let secret = "open sesame".to_owned();
        let file = Some(disk.uuid.to_string());
        let request = CrossClusterRequest { secret: secret.clone(), file, compression: 0 };
        let offer = NodeExport::OfferCrossCluster {
            instance: WEB1,
            secret: [(HANDSHAKE_SECRET_KEY.to_owned(), secret)].into_iter().collect(),
            config: Box::default(),
            disks: vec![disk],
        };
        pair.node.call_ok(&message(2, offer)).await;
        let bulk = pair.peer.bulk();
        let stream = bulk.open::<CrossClusterRequest>(NODE.into(), &request).await;
        let stream = stream.expect("admitted");
        pair.node.call_ok(&message(3, start(1))).await;
        read_to_end(stream).await.expect_err("aborted");
        bulk.open::<CrossClusterRequest>(NODE.into(), &request).await.expect_err("withdrawn");
    });
}
