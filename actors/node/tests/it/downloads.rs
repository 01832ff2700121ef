//! Tests that kill the actors of a download from a real HTTP server.

use gantry_hv::HypervisorRegistry;
use gantry_model::config::images::ImageSource;
use gantry_model::ids::ImageUuid;
use gantry_model::rpc::calls::{ImageAction, NodeImage};
use gantry_model::units::Millis;
use gantry_storage::StorageRegistry;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use crate::actor_failures::kill_service;
use crate::fixture::Leader;
use crate::real::{Agent, TIMEOUT};

const IMAGE: ImageUuid = ImageUuid(Uuid::from_u128(0x1a));
const CONTENT: &str = "the whole image";

/// Long enough for a download to end in one call.
const WHOLE_DOWNLOAD: Millis = Millis(50_000);

/// A node, and a server that has one image.
struct Setup {
    dir: tempfile::TempDir,
    agent: Agent,
    server: TcpListener,
}

impl Setup {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("made");
        let leader = Leader::default();
        let agent = Agent::start(dir.path(), 1, &leader, |_| {
            (HypervisorRegistry::new(), StorageRegistry::new())
        })
        .await;
        let server = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        Self { dir, agent, server }
    }

    /// Returns whether the download has ended within `report_after`.
    async fn download(&self, seq: u32, report_after: Millis) -> bool {
        let source = ImageSource {
            image: format!("http://{}/image", self.server.local_addr().expect("bound")),
            checksum: None,
            checksums: None,
            signature: None,
            keyring: None,
        };
        let call =
            NodeImage { image: IMAGE, action: ImageAction::Download { source, report_after } };
        self.agent.call_ok(seq, call).await.answer.is_none()
    }

    /// Answers the next request with the first bytes of the image. Returns the open connection.
    async fn serve(&self, n_bytes: usize) -> TcpStream {
        let accepted = tokio::time::timeout(TIMEOUT, self.server.accept()).await;
        let (mut stream, _) = accepted.expect("a request").expect("accepted");
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.expect("read"));
        }
        let length = CONTENT.len();
        let body = &CONTENT[..n_bytes];
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.expect("sent");
        stream
    }

    async fn assert_downloaded_and_stop(self) {
        let file = self.dir.path().join(format!("image-store/{IMAGE}.download"));
        assert_eq!(std::fs::read_to_string(file).expect("read"), CONTENT);
        self.agent.stop().await;
    }
}

#[tokio::test]
async fn a_killed_download_starts_over_while_its_call_waits() {
    let setup = Setup::start().await;
    let serve = async {
        let _first = setup.serve(3).await;
        kill_service(&setup.agent.system, &format!("downloads/{IMAGE}")).await;
        setup.serve(CONTENT.len()).await
    };
    let (has_ended, _connection) = tokio::join!(setup.download(1, WHOLE_DOWNLOAD), serve);
    assert!(has_ended);
    setup.assert_downloaded_and_stop().await;
}

#[tokio::test]
async fn the_next_call_repeats_a_download_whose_parent_was_killed() {
    let setup = Setup::start().await;
    assert!(!setup.download(1, Millis(0)).await);
    let _first = setup.serve(3).await;
    kill_service(&setup.agent.system, "downloads").await;
    let (has_ended, _connection) =
        tokio::join!(setup.download(2, WHOLE_DOWNLOAD), setup.serve(CONTENT.len()));
    assert!(has_ended);
    setup.assert_downloaded_and_stop().await;
}
