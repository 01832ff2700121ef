//! Runs the gateway process (threads, logging, signals) and handles its keys.

use std::io::{IsTerminal as _, Read as _};
use std::ops::Range;
use std::path::Path;

use gantry_client::Client;
use gantry_daemon::DaemonError;
use gantry_daemon::logging::TraceSink;
use gantry_framework::machine::tools::{Confd, GatewayArgs, GatewayKey, OidcArgs};
use gantry_framework::machine::{MachineError, MachineErrorKind};
use gantry_gateway::{
    FlushGuard, GatewayError, OidcOptions, Options, TRACE_TARGET, TraceExport, TrustedProxies,
};
use gantry_htools::propose_moves;
use gantry_link::identity::parse_lifetime;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::units::Timestamp;
use gantry_wire::ErrorChain;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::machine::machine_error;

/// Exports traces under the name `service`, if the environment names a collector.
pub(crate) fn trace_sink(service: &str) -> Result<Option<(TraceSink, FlushGuard)>, MachineError> {
    let export = TraceExport::from_environment(service).map_err(to_machine_error)?;
    Ok(export.map(|export| {
        let guard = export.flush_guard();
        (TraceSink { layer: Box::new(export), target: TRACE_TARGET }, guard)
    }))
}

/// Maximum number of gateway threads. More would only take CPU time from the guests.
const THREADS_MAX: usize = 4;

/// Size limit of a key or certificate file. A certificate chain has a few KiB.
const KEY_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn to_machine_error(error: GatewayError) -> MachineError {
    let (kind, hint) = match error {
        GatewayError::Input(_) => (MachineErrorKind::WrongInput, None),
        GatewayError::File { .. } => {
            (MachineErrorKind::Failed, Some("run it as the file's owner, or use --directory"))
        }
        GatewayError::HttpClient(_) => {
            (MachineErrorKind::Failed, Some("set SSL_CERT_FILE to a PEM file of CA certificates"))
        }
        _ => (MachineErrorKind::Failed, None),
    };
    let hints = hint.into_iter().map(str::to_owned).collect();
    MachineError { kind, message: ErrorChain(&error).to_string(), source: None, hints }
}

fn read_key(file: &Path) -> Result<Vec<u8>, GatewayError> {
    let mut content = Vec::new();
    let read = std::fs::File::open(file)
        .and_then(|opened| opened.take(KEY_BYTES_MAX + 1).read_to_end(&mut content));
    read.map_err(|error| GatewayError::Input(format!("cannot read {}: {error}", file.display())))?;
    if content.len() as u64 > KEY_BYTES_MAX {
        let text = format!("{} is longer than {KEY_BYTES_MAX} bytes", file.display());
        return Err(GatewayError::Input(text));
    }
    Ok(content)
}

/// Returns the content of a PEM file and the validity period of its first certificate.
pub(crate) fn read_certificate(file: &Path) -> Result<(Vec<u8>, Range<Timestamp>), GatewayError> {
    let pem = read_key(file)?;
    let text = String::from_utf8_lossy(&pem);
    // A key may come first.
    let first = text.find("-----BEGIN CERTIFICATE-----");
    let no_certificate =
        || GatewayError::Input(format!("{} has no certificate in PEM", file.display()));
    let valid =
        first.and_then(|start| parse_lifetime(&text[start..])).ok_or_else(no_certificate)?;
    let timestamp = |seconds: u64| Timestamp(seconds.saturating_mul(1_000_000));
    Ok((pem, timestamp(valid.not_before_unix_s)..timestamp(valid.not_after_unix_s)))
}

pub(crate) fn make_key(requested: GatewayKey) -> Result<Vec<u8>, GatewayError> {
    match requested {
        GatewayKey::Confd => Ok(format!("{}\n", gantry_gateway::random_secret()).into()),
        GatewayKey::NewCertificate(cluster, hosts) => {
            gantry_gateway::new_certificate(&cluster, hosts).map(Into::into)
        }
        GatewayKey::Certificate(file) => {
            let refuse = |reason: String| {
                GatewayError::Input(format!("cannot use {}: {reason}", file.display()))
            };
            let (pem, valid) = read_certificate(&file)?;
            gantry_gateway::check_certificate(&pem).map_err(|error| refuse(error.to_string()))?;
            match gantry_gateway::now() {
                now if now < valid.start => Err(refuse("it is not valid yet".to_owned())),
                now if now >= valid.end => Err(refuse("it has expired".to_owned())),
                _ => Ok(pem),
            }
        }
    }
}

pub(crate) async fn ask_confd(
    Confd { address, key, key_file }: &Confd,
    query: (u8, Value),
) -> Result<Result<Value, Value>, MachineError> {
    let key = key
        .clone()
        .map_or_else(|| read_key(key_file), |key| Ok(key.into()))
        .map_err(to_machine_error)?;
    let (kind, query) = query;
    gantry_gateway::query_confd(address, &key, kind, query).await.map_err(|error| MachineError {
        kind: MachineErrorKind::Failed,
        message: format!("confd at {address} does not answer: {error}"),
        source: None,
        hints: vec![
            "check that its gateway runs with --confd, has the same key, and that the clocks \
             differ by less than five minutes"
                .to_owned(),
        ],
    })
}

fn to_options(args: GatewayArgs) -> Options {
    let GatewayArgs { directory, listen, uses_tls, allows_anonymous, mond, confd, .. } = args;
    let oidc = args.oidc.map(
        |OidcArgs { issuer, client_id, public_url, scopes, user_claim, groups_claim }| {
            OidcOptions { issuer, client_id, public_url, scopes, user_claim, groups_claim }
        },
    );
    Options {
        directory,
        listen,
        uses_tls,
        acme_listen: args.acme_listen,
        trusted_proxies: TrustedProxies(args.trusted_proxies),
        allows_anonymous,
        oidc,
        mond,
        confd,
        luxi: args.luxi,
        ssconf: args.ssconf,
        balancer: propose_moves,
        forecaster: |scenario| {
            Box::pin(async {
                let forecast = gantry_sim::forecast::forecast(scenario).await;
                forecast.map_err(|error| {
                    Fault::from_error(FaultCode::WrongState, "simulate the cluster", &error)
                })
            })
        },
    }
}

pub(crate) async fn run(client: Client, args: GatewayArgs) -> Result<(), MachineError> {
    let (traces, _flush) = trace_sink("gantry-gateway")?.unzip();
    gantry_daemon::logging::init(false, None, args.debug, traces);
    if gantry_host::accounts::own_uid() == 0 {
        tracing::warn!("the gateway runs as root; a member of gantry-admin is enough");
    }
    let setup_error =
        |part| move |error| machine_error("run the gateway")(DaemonError::context(part)(error));
    let mut terminate =
        signal(SignalKind::terminate()).map_err(setup_error("listen for SIGTERM"))?;
    // Ganeti scripts send SIGHUP after editing the users. Ignore it: such edits apply immediately.
    let _ignored = (!std::io::stderr().is_terminal()).then(|| signal(SignalKind::hangup()));
    let stop = async move {
        // The gateway first polls this future when all its services are listening.
        gantry_daemon::service::notify_ready("serving");
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get().min(THREADS_MAX));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("gateway")
        .enable_all()
        .build();
    let runtime = runtime.map_err(setup_error("start its threads"))?;
    let result = runtime.spawn(gantry_gateway::run(client, to_options(args), stop)).await;
    runtime.shutdown_background();
    result.unwrap_or(Err(GatewayError::ServiceEnded)).map_err(to_machine_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_key_file_is_refused() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(KEY_BYTES_MAX).expect("grows");
        assert_eq!(read_key(file.path()).expect("fits").len() as u64, KEY_BYTES_MAX);
        file.as_file().set_len(KEY_BYTES_MAX + 1).expect("grows");
        assert!(matches!(read_key(file.path()), Err(GatewayError::Input(_))));
    }
}
