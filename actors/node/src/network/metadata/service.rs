//! The actor at `/node/<uuid>/metadata/<instance>.<interface index>`, which serves one guest.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use nix::net::if_::if_nametoindex;

use super::{dhcp, http};
use crate::services::task::Task;

/// How often a service checks whether its tap device still exists.
const TAP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The sockets stay open while the actor is restarted, so new requests only wait.
pub(super) struct Service {
    pub(super) tap: String,
    pub(super) tap_index: u32,
    /// The address of the guest.
    pub(super) address: Ipv4Addr,
    pub(super) dhcp: OwnedFd,
    pub(super) http: OwnedFd,
    pub(super) server: http::Server,
}

impl Service {
    /// Serves the guest until its tap is gone.
    async fn serve(&self) -> io::Result<()> {
        let dhcp_socket = self.dhcp.try_clone()?;
        let http_socket = self.http.try_clone()?;
        let gone = async {
            while if_nametoindex(self.tap.as_str()) == Ok(self.tap_index) {
                tokio::time::sleep(TAP_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = gone => Ok(()),
            Err(error) = dhcp::serve(dhcp_socket.into(), self.address) => Err(error),
            Err(error) = self.server.serve(http_socket.into(), self.address) => Err(error),
        }
    }
}

impl Task for Service {
    const KIND: &'static str = "metadata";

    fn run(self: Arc<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = self.serve().await {
                let tap = self.tap.as_str();
                tracing::warn!(tap, %error, "the metadata service of a guest has ended");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use gantry_host::ImagePaths;
    use gantry_runtime::{Platform, RealConfig};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::network::metadata::GuestMetadata;
    use crate::scripts::FakeScripts;
    use crate::services::handle::ActorHandle;
    use crate::services::supervisor::Supervisor;
    use crate::services::testing::kill;
    use crate::services::testing::new_system;
    use crate::services::testing::path;

    /// A service for a guest at the loopback address.
    fn new_service(listener: TcpListener) -> Service {
        let dhcp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        dhcp.set_nonblocking(true).expect("set");
        listener.set_nonblocking(true).expect("set");
        let guest_data = Arc::new(GuestMetadata {
            metadata: Default::default(),
            secret: [("key".to_owned(), "1".to_owned())].into_iter().collect(),
            package: None,
            was_fetched: false.into(),
        });
        let scripts = Arc::new(FakeScripts::default());
        Service {
            tap: "lo".to_owned(),
            tap_index: if_nametoindex("lo").expect("exists"),
            address: Ipv4Addr::LOCALHOST,
            dhcp: dhcp.into(),
            http: listener.into(),
            server: http::Server::new(guest_data, scripts, ImagePaths::allow_all()),
        }
    }

    #[tokio::test]
    async fn a_guest_gets_its_secrets_after_failures_of_the_actors() {
        let platform = Platform::real(RealConfig::default()).expect("threads");
        let system = new_system(platform.clone());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let address = listener.local_addr().expect("bound");
        let services = ActorHandle::<Supervisor>::default();
        services.spawn(&system, &path("/node"), "metadata", || Supervisor).expect("spawned");
        services.start_child("web1".to_owned(), new_service(listener)).await.expect("started");
        for actor in ["/node/metadata", "/node/metadata/web1", "/node/metadata/web1"] {
            kill(&system, actor).await;
            let mut stream = TcpStream::connect(address).await.expect("connects");
            let request = b"GET /ganeti/latest/os/parameters.json HTTP/1.1\r\n\r\n";
            stream.write_all(request).await.expect("sent");
            let mut response = String::new();
            stream.read_to_string(&mut response).await.expect("answered");
            assert!(response.ends_with(r#"{"key":["1","secret"]}"#), "{response}");
        }
        platform.stop();
    }
}
