//! Tests with commands that exceed their resource limits.

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use gantry_wire::{BootId, NodeId};
use uuid::Uuid;

use super::*;
use crate::identity::ClusterUuid;
use crate::local::{GateError, LocalClient, LocalConfig, LocalGate, LocalListener};
use crate::quic::RefuseInbound;

struct AllowAll;

impl LocalGate for AllowAll {
    fn is_owner(&self, _uid: u32) -> bool {
        false
    }

    fn lookup_role(
        &self,
        _credentials: LocalCredentials,
    ) -> BoxFuture<'_, Result<Role, GateError>> {
        Box::pin(std::future::ready(Ok(Role::Admin)))
    }
}

fn boot() -> BootId {
    BootId(Uuid::new_v4())
}

/// Sends a hello and then an incomplete frame.
async fn begin_frame(path: &std::path::Path) -> UnixStream {
    let mut stream = UnixStream::connect(path).await.expect("connected");
    let hello =
        Frame::Hello(crate::local::client::build_hello(boot())).to_bytes().expect("encodes");
    stream.write_all(&hello).await.expect("written");
    stream.write_all(&(8_u32 << 20).to_be_bytes()).await.expect("written");
    stream.write_all(&vec![6; 6 << 20]).await.expect("written");
    stream
}

#[tokio::test]
async fn stalled_frames_use_bounded_memory_and_do_not_block_other_commands() {
    const N_STALLED: usize = 12;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("s");
    let listener = LocalListener::start(LocalConfig {
        path: path.clone(),
        mode: 0o600,
        cluster: ClusterUuid(Uuid::from_u128(1)),
        node: NodeId(Uuid::from_u128(1)),
        boot: boot(),
        inbound: Arc::new(RefuseInbound),
        gate: Arc::new(AllowAll),
        runtime: tokio::runtime::Handle::current(),
    })
    .expect("listens");
    let mut stalled: FuturesUnordered<_> = (0..N_STALLED).map(|_| begin_frame(&path)).collect();
    let mut taken = Vec::new();
    while taken.len() < crate::local::permits::LARGE_FRAMES_PER_USER_MAX {
        taken.extend(stalled.next().await);
    }
    // These connections hold all of this user's large-frame permits, so the others cannot proceed.
    assert!(stalled.next().now_or_never().is_none());
    LocalClient::connect(&path, boot(), HELLO_TIMEOUT).await.expect("a command gets in");
    // Closing would wait for these frames until they time out.
    drop((stalled, taken));
    listener.close().await;
}
