//! The gateway as a process: its threads, its log and its signals.

use gantry_client::Client;
use gantry_commands::machine::{MachineError, MachineErrorKind};
use gantry_commands::tools::{GatewayArgs, OidcArgs, propose_moves};
use gantry_gateway::{GatewayError, OidcOptions, Options};
use gantry_wire::ErrorChain;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::DaemonError;
use crate::machine::refused;

/// More would only take processors from the guests.
const THREADS_MAX: usize = 4;

pub(crate) fn failed(error: GatewayError) -> MachineError {
    let (kind, hint) = match error {
        GatewayError::Input(_) => (MachineErrorKind::WrongInput, None),
        GatewayError::File { .. } => {
            (MachineErrorKind::Failed, Some("run it as the file's owner, or use --directory"))
        }
        _ => (MachineErrorKind::Failed, None),
    };
    let hints = hint.into_iter().map(str::to_owned).collect();
    MachineError { kind, message: ErrorChain(&error).to_string(), source: None, hints }
}

fn options(args: GatewayArgs) -> Options {
    let GatewayArgs { directory, listen, uses_tls, allows_anonymous, mond, confd, .. } = args;
    let oidc = args.oidc.map(|OidcArgs { issuer, client_id, public_url, scopes, user_claim }| {
        OidcOptions { issuer, client_id, public_url, scopes, user_claim }
    });
    Options {
        directory,
        listen,
        uses_tls,
        allows_anonymous,
        oidc,
        mond,
        confd,
        luxi: args.luxi,
        ssconf: args.ssconf,
        balancer: propose_moves,
    }
}

pub(crate) async fn run(client: Client, args: GatewayArgs) -> Result<(), MachineError> {
    crate::logging::init("gantry-gateway", false, None, args.debug);
    if gantry_host::accounts::own_uid() == 0 {
        tracing::warn!("the gateway runs as root; a member of gantry-admin is enough");
    }
    let unable = |part| move |why| refused("run the gateway")(DaemonError::part(part)(why));
    let mut terminate = signal(SignalKind::terminate()).map_err(unable("listen for SIGTERM"))?;
    let stop = async move {
        // The gateway waits for this only when all its services listen.
        crate::service::ready("serving");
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
    let runtime = runtime.map_err(unable("start its threads"))?;
    let ended = runtime.spawn(gantry_gateway::run(client, options(args), stop)).await;
    runtime.shutdown_background();
    ended.unwrap_or(Err(GatewayError::ServiceEnded)).map_err(failed)
}
