//! The plain quinn baseline: mutual TLS, one stream and length-prefixed records.
//!
//! It has no actors, envelopes or lanes. Each side runs one current-thread runtime.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use gantry_link::identity::{CertificateAuthority, ClusterUuid};
use gantry_wire::Role;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Endpoint, RecvStream, SendStream};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use uuid::Uuid;

use crate::child::{PeerProcess, cpu_us, print_to_parent, wait_for_parent};
use crate::daemon_fixture::{block_on, create_bench_dir};
use crate::remote_ask::{MessageCost, Record};

const ALPN: &[u8] = b"bench/1";
const CA_FILE: &str = "authority.pem";
const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(0xbe_4c));
const LENGTH_BYTES: usize = 4;
/// The chunk size that Gantry's QUIC link uses.
const CHUNK_BYTES: usize = 64 * 1024;

fn provider() -> Arc<CryptoProvider> {
    Arc::new(gantry_link::crypto_provider())
}

fn build_runtime() -> anyhow::Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

type ChainAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn issue_certificate(ca: &CertificateAuthority) -> anyhow::Result<ChainAndKey> {
    let issued = ca.issue_new(Role::Node, Uuid::new_v4(), now_unix_s()?)?;
    let key = PrivateKeyDer::from_pem_slice(issued.to_pem().as_bytes()).context("its key")?;
    Ok((issued.chain().to_vec(), key))
}

#[expect(clippy::disallowed_methods, reason = "certificates are checked against this clock")]
fn now_unix_s() -> anyhow::Result<u64> {
    let now = std::time::SystemTime::now();
    Ok(now.duration_since(std::time::UNIX_EPOCH).context("before 1970")?.as_secs())
}

pub(crate) fn serve(dir: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(dir.join(CA_FILE)).context("the CA")?;
    let ca = CertificateAuthority::from_pem(CLUSTER, &text)?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca.certificate().clone())?;
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let (chain, key) = issue_certificate(&ca)?;
    let mut tls = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier.build()?)
        .with_single_cert(chain, key)?;
    tls.alpn_protocols = vec![ALPN.to_vec()];
    let config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    let (addr_tx, addr_rx) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        build_runtime()?.block_on(async {
            let endpoint = Endpoint::server(config, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            addr_tx.send(endpoint.local_addr()?)?;
            let connection = endpoint.accept().await.context("endpoint closed")?.await?;
            let (send, recv) = connection.accept_bi().await?;
            // Spawned, because a root future would poll the event queue on every wake-up.
            gantry_tasks::spawn_once(serve_stream(send, recv)).await?
        })
    });
    print_to_parent(&addr_rx.recv().context("the endpoint did not start")?.to_string())?;
    wait_for_parent();
    Ok(())
}

/// Decodes every record and encodes its reply. Replies to one chunk are sent in one write.
async fn serve_stream(mut send: SendStream, mut recv: RecvStream) -> anyhow::Result<()> {
    let mut input = Vec::new();
    let mut output = Vec::new();
    while let Some(chunk) = recv.read_chunk(CHUNK_BYTES, true).await? {
        input.extend_from_slice(&chunk.bytes);
        let used = for_each_frame(&input, |body| {
            let record: Record = gantry_wire::decode(body)?;
            if record.wants_answer() {
                put_frame(&mut output, &record.into_reply())?;
            }
            Ok(())
        })?;
        input.drain(..used);
        if !output.is_empty() {
            send.write_all(&output).await?;
            output.clear();
        }
    }
    Ok(())
}

fn put_frame(output: &mut Vec<u8>, record: &Record) -> anyhow::Result<()> {
    let body = gantry_wire::encode(record)?;
    output.extend_from_slice(&u32::try_from(body.len())?.to_be_bytes());
    output.extend_from_slice(&body);
    Ok(())
}

/// Calls `visit` for each complete frame and returns the number of bytes consumed.
fn for_each_frame(
    input: &[u8],
    mut visit: impl FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let mut used = 0;
    while let Some((length, rest)) = input[used..].split_first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some(body) = rest.get(..length) else { break };
        visit(body)?;
        used += LENGTH_BYTES + length;
    }
    Ok(used)
}

/// Creates a certificate authority in `dir`, and the configuration of a client that it has signed.
fn create_client_config(dir: &Path) -> anyhow::Result<quinn::ClientConfig> {
    let ca = CertificateAuthority::create(CLUSTER, now_unix_s()?)?;
    std::fs::write(dir.join(CA_FILE), ca.to_pem())?;
    let (chain, key) = issue_certificate(&ca)?;
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(SignatureOnly))
        .with_client_auth_cert(chain, key)?;
    tls.alpn_protocols = vec![ALPN.to_vec()];
    Ok(quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?)))
}

/// Starts a server that trusts the certificate authority in `dir`.
fn start_server(dir: &Path) -> anyhow::Result<PeerProcess> {
    PeerProcess::start(&["quinn", dir.to_str().context("the path is not UTF-8")?])
}

/// Sends two servers a request at every `interval`, `n` times. Returns the mean CPU usage of the
/// three endpoints, in milliseconds per second.
pub(crate) fn measure_heartbeat_cpu(interval: Duration, n: usize) -> anyhow::Result<f64> {
    let dir = create_bench_dir()?;
    let config = create_client_config(dir.path())?;
    let servers = [start_server(dir.path())?, start_server(dir.path())?];
    let total_cpu_us = || -> anyhow::Result<f64> {
        Ok(cpu_us(std::process::id())? + servers[0].cpu_us()? + servers[1].cpu_us()?)
    };
    block_on(async {
        let endpoint = Endpoint::client(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        let mut streams = Vec::new();
        for server in &servers {
            let addr = server.first_line.parse()?;
            let connection = endpoint.connect_with(config.clone(), addr, "any.bench")?.await?;
            streams.push(connection.open_bi().await?);
        }
        // The end of the handshake and the discovery of the MTU must not count.
        send_heartbeats(&mut streams, interval, 2).await?;
        let before_us = total_cpu_us()?;
        let started_at = Instant::now();
        // Spawned, because a root future would poll the event queue on every wake-up.
        let sender = gantry_tasks::spawn_once(async move {
            send_heartbeats(&mut streams, interval, n).await.map(|()| streams)
        });
        let _open_streams = sender.await??;
        let used_ms = (total_cpu_us()? - before_us) / 1e3;
        Ok(used_ms / started_at.elapsed().as_secs_f64() / (servers.len() + 1) as f64)
    })
}

async fn send_heartbeats(
    streams: &mut [(SendStream, RecvStream)],
    interval: Duration,
    n: usize,
) -> anyhow::Result<()> {
    let mut request = Vec::new();
    put_frame(&mut request, &Record::new(0))?;
    let mut input = Vec::new();
    for _ in 0..n {
        for (send, _) in streams.iter_mut() {
            send.write_all(&request).await?;
        }
        for (_, recv) in streams.iter_mut() {
            receive(recv, &mut input, 1).await?;
        }
        tokio::time::sleep(interval).await;
    }
    Ok(())
}

pub(crate) struct QuinnPeer {
    runtime: Runtime,
    streams: Option<(SendStream, RecvStream)>,
    _endpoint: Endpoint,
    server: PeerProcess,
}

impl QuinnPeer {
    pub(crate) fn start(dir: &Path) -> anyhow::Result<Self> {
        let config = create_client_config(dir)?;
        let server = start_server(dir)?;
        let runtime = build_runtime()?;
        let addr = server.first_line.parse()?;
        let (endpoint, streams) = runtime.block_on(async {
            let endpoint = Endpoint::client(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            let connection = endpoint.connect_with(config, addr, "any.bench")?.await?;
            let streams = connection.open_bi().await?;
            anyhow::Ok((endpoint, streams))
        })?;
        Ok(Self { runtime, streams: Some(streams), _endpoint: endpoint, server })
    }

    fn run<T: Send + 'static, F>(
        &mut self,
        work: impl FnOnce(SendStream, RecvStream) -> F,
    ) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<(T, SendStream, RecvStream)>> + Send + 'static,
    {
        let (send, recv) = self.streams.take().context("its stream has broken")?;
        let work = work(send, recv);
        let (result, send, recv) =
            self.runtime.block_on(async { gantry_tasks::spawn_once(work).await })??;
        self.streams = Some((send, recv));
        Ok(result)
    }

    /// Measures `n` sequential round trips, each in microseconds.
    pub(crate) fn measure_round_trips_us(&mut self, n: usize) -> anyhow::Result<Vec<f64>> {
        self.run(move |mut send, mut recv| async move {
            let mut samples = Vec::with_capacity(n);
            let mut output = Vec::new();
            let mut input = Vec::new();
            for number in 0..n as u64 {
                let start = Instant::now();
                output.clear();
                put_frame(&mut output, &Record::new(number))?;
                send.write_all(&output).await?;
                receive(&mut recv, &mut input, 1).await?;
                samples.push(start.elapsed().as_nanos() as f64 / 1e3);
            }
            Ok((samples, send, recv))
        })
    }

    /// Sends `n` requests, with at most `in_flight` outstanding.
    pub(crate) fn measure_pipelined(
        &mut self,
        n: usize,
        in_flight: usize,
    ) -> anyhow::Result<MessageCost> {
        self.measure_cost(n, move |send, recv| send_pipelined(send, recv, n, in_flight))
    }

    /// Sends `n` messages. Only the last one gets a reply.
    pub(crate) fn measure_one_way(&mut self, n: usize) -> anyhow::Result<MessageCost> {
        self.measure_cost(n, move |send, recv| send_one_way(send, recv, n))
    }

    fn measure_cost<F>(
        &mut self,
        n: usize,
        work: impl FnOnce(SendStream, RecvStream) -> F,
    ) -> anyhow::Result<MessageCost>
    where
        F: Future<Output = anyhow::Result<((), SendStream, RecvStream)>> + Send + 'static,
    {
        let client_cpu_us = cpu_us(std::process::id())?;
        let server_cpu_us = self.server.cpu_us()?;
        let start = Instant::now();
        self.run(work)?;
        let wall_us = start.elapsed().as_nanos() as f64 / 1e3;
        let client_cpu_us = cpu_us(std::process::id())? - client_cpu_us;
        let server_cpu_us = self.server.cpu_us()? - server_cpu_us;
        Ok(MessageCost::from_totals(n, wall_us, client_cpu_us, server_cpu_us))
    }
}

async fn receive(recv: &mut RecvStream, input: &mut Vec<u8>, n: usize) -> anyhow::Result<()> {
    let mut n_seen = 0;
    while n_seen < n {
        let chunk = recv.read_chunk(CHUNK_BYTES, true).await?.context("the stream ended")?;
        input.extend_from_slice(&chunk.bytes);
        let used = for_each_frame(input, |body| {
            let _record: Record = gantry_wire::decode(body)?;
            n_seen += 1;
            Ok(())
        })?;
        input.drain(..used);
    }
    Ok(())
}

async fn send_pipelined(
    mut send: SendStream,
    mut recv: RecvStream,
    n: usize,
    in_flight: usize,
) -> anyhow::Result<((), SendStream, RecvStream)> {
    let window = Arc::new(Semaphore::new(in_flight));
    let free = window.clone();
    let reader = gantry_tasks::spawn_once(async move {
        let mut input = Vec::new();
        let mut n_seen = 0;
        while n_seen < n {
            let chunk = recv.read_chunk(CHUNK_BYTES, true).await?.context("the stream ended")?;
            input.extend_from_slice(&chunk.bytes);
            let before = n_seen;
            let used = for_each_frame(&input, |body| {
                let _record: Record = gantry_wire::decode(body)?;
                n_seen += 1;
                Ok(())
            })?;
            input.drain(..used);
            free.add_permits(n_seen - before);
        }
        anyhow::Ok(recv)
    });
    let mut output = Vec::new();
    let mut n_sent = 0;
    while n_sent < n {
        window.acquire().await?.forget();
        put_frame(&mut output, &Record::new(n_sent as u64))?;
        n_sent += 1;
        // Batch as many records as the window allows.
        while n_sent < n
            && let Ok(permit) = window.try_acquire()
        {
            permit.forget();
            put_frame(&mut output, &Record::new(n_sent as u64))?;
            n_sent += 1;
        }
        send.write_all(&output).await?;
        output.clear();
    }
    Ok(((), send, reader.await??))
}

async fn send_one_way(
    mut send: SendStream,
    mut recv: RecvStream,
    n: usize,
) -> anyhow::Result<((), SendStream, RecvStream)> {
    let mut output = Vec::new();
    for number in 1..=n as u64 {
        let wants_answer = number == n as u64;
        put_frame(&mut output, &Record::new(number).with_wants_answer(wants_answer))?;
        if output.len() >= CHUNK_BYTES || wants_answer {
            send.write_all(&output).await?;
            output.clear();
        }
    }
    receive(&mut recv, &mut Vec::new(), 1).await?;
    Ok(((), send, recv))
}

/// Accepts any server certificate, because the client started the server itself. It still verifies
/// the handshake signature, so that the handshake and the cipher are realistic.
#[derive(Debug)]
struct SignatureOnly;

impl ServerCertVerifier for SignatureOnly {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
