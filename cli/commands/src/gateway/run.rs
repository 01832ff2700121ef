//! `gantry gateway run`

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::ValueHint;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::machine::tools::{GatewayArgs, OidcArgs};
use gantry_framework::parse::ParseError;
use gantry_framework::parse::address::parse_socket_address;
use ipnet::IpNet;

use crate::installation::gateway::DirectoryArgs;

const GANETI: &str = "Services for Ganeti's tools";
const OIDC: &str = "Login through OpenID Connect";

/// Serve the remote API, the web interface and metrics in the foreground
///
/// The gateway is a client of the cluster: run it on any nodes, as a member of gantry-admin. It
/// creates a self-signed certificate, rapi.pem, in its directory; replace that file with your own
/// key and certificate at any time. Nobody can log in before `gantry user add`.
///
/// Example: gantry gateway run --listen 127.0.0.1:5080
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    directory: DirectoryArgs,
    /// Address of the remote API and the web interface, or `none`
    #[arg(
        long, value_name = "IP:PORT", value_parser = parse_listen_address,
        env = "GANTRY_GATEWAY_LISTEN",
        default_value = "[::]:5080"
    )]
    listen: ListenAddress,
    /// Serve plain HTTP, for a proxy that provides TLS
    #[arg(long, env = "GANTRY_GATEWAY_NO_TLS")]
    no_tls: bool,
    /// Answer the challenges of `gantry gateway enable-acme` here; a CA connects to port 80
    #[arg(
        long, value_name = "IP:PORT", value_parser = parse_socket_address,
        env = "GANTRY_GATEWAY_ACME_LISTEN"
    )]
    acme_listen: Option<SocketAddr>,
    /// Addresses or subnets of the reverse proxies whose X-Forwarded-For header is trusted
    ///
    /// Login limits and the audit log then use the address of the client. Each of these proxies
    /// must set or extend that header.
    #[arg(
        long, value_name = "SUBNET,...", value_parser = parse_proxy, value_delimiter = ',',
        env = "GANTRY_GATEWAY_TRUSTED_PROXIES"
    )]
    trusted_proxies: Vec<IpNet>,
    /// Let anyone read the lists that Ganeti shows without a login
    #[arg(long, env = "GANTRY_GATEWAY_ALLOW_ANONYMOUS")]
    allow_anonymous: bool,
    /// Serve the monitoring agent, which has no login; Ganeti's port is 1815
    #[arg(
        help_heading = GANETI,
        long, value_name = "IP:PORT", value_parser = parse_socket_address,
        env = "GANTRY_GATEWAY_MOND"
    )]
    mond: Option<SocketAddr>,
    /// Serve confd, with the key in hmac.key; Ganeti's port is 1814
    #[arg(
        help_heading = GANETI,
        long, value_name = "IP:PORT", value_parser = parse_socket_address,
        env = "GANTRY_GATEWAY_CONFD"
    )]
    confd: Option<SocketAddr>,
    /// Serve Ganeti's own commands on this socket
    #[arg(
        help_heading = GANETI,
        long, value_name = "SOCKET", value_hint = ValueHint::FilePath, env = "GANTRY_GATEWAY_LUXI"
    )]
    luxi: Option<PathBuf>,
    /// Keep the files ssconf_* in this directory up to date
    #[arg(
        help_heading = GANETI,
        long, value_name = "DIR", value_hint = ValueHint::DirPath, env = "GANTRY_GATEWAY_SSCONF"
    )]
    ssconf: Option<PathBuf>,
    /// URL of the provider; the client's secret is read from the file oidc-secret
    #[arg(
        help_heading = OIDC, long, value_name = "URL", env = "GANTRY_GATEWAY_OIDC_ISSUER",
        requires_all = ["oidc_client_id", "public_url"]
    )]
    oidc_issuer: Option<String>,
    /// Id of the gateway at the provider
    #[arg(
        help_heading = OIDC, long, value_name = "ID", env = "GANTRY_GATEWAY_OIDC_CLIENT_ID",
        requires = "oidc_issuer"
    )]
    oidc_client_id: Option<String>,
    /// URL at which browsers reach the gateway; the redirect URI is /3/oidc/callback below it
    #[arg(
        help_heading = OIDC, long, value_name = "URL", env = "GANTRY_GATEWAY_PUBLIC_URL",
        requires = "oidc_issuer"
    )]
    public_url: Option<String>,
    /// Scopes to ask for, separated by blanks
    #[arg(
        help_heading = OIDC, long, value_name = "SCOPES", env = "GANTRY_GATEWAY_OIDC_SCOPES",
        default_value = "openid email"
    )]
    oidc_scopes: String,
    /// Claim with the user's name; users must not be able to change it at the provider
    #[arg(
        help_heading = OIDC, long, value_name = "CLAIM", env = "GANTRY_GATEWAY_OIDC_USER_CLAIM",
        default_value = "email"
    )]
    oidc_user_claim: String,
    /// Claim that lists the user's groups
    #[arg(
        help_heading = OIDC, long, value_name = "CLAIM", env = "GANTRY_GATEWAY_OIDC_GROUPS_CLAIM",
        default_value = "groups"
    )]
    oidc_groups_claim: String,
}

#[derive(Clone, Copy, Debug)]
struct ListenAddress(Option<SocketAddr>);

fn parse_listen_address(text: &str) -> Result<ListenAddress, ParseError> {
    if text == "none" {
        Ok(ListenAddress(None))
    } else {
        Ok(ListenAddress(Some(parse_socket_address(text)?)))
    }
}

fn parse_proxy(text: &str) -> Result<IpNet, &'static str> {
    let text = text.trim();
    match text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
        Ok(subnet) if subnet.prefix_len() == 0 => Err("every client could then choose its address"),
        Ok(subnet) => Ok(subnet),
        Err(_) => Err("it must be an IP address, or a subnet such as 192.0.2.0/24"),
    }
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let Args { listen: ListenAddress(listen), mond, confd, luxi, ssconf, .. } = args;
    if listen.or(args.acme_listen).or(mond).or(confd).is_none()
        && luxi.is_none()
        && ssconf.is_none()
    {
        let text = "--listen none leaves nothing to serve; add --mond, --confd, --luxi or --ssconf";
        return Err(CommandError::argument(text));
    }
    let oidc = args.oidc_issuer.zip(args.oidc_client_id).zip(args.public_url);
    let oidc = oidc.map(|((issuer, client_id), public_url)| OidcArgs {
        issuer,
        client_id,
        public_url,
        scopes: args.oidc_scopes,
        user_claim: args.oidc_user_claim,
        groups_claim: args.oidc_groups_claim,
    });
    let args = GatewayArgs {
        directory: args.directory.directory,
        listen,
        uses_tls: !args.no_tls,
        acme_listen: args.acme_listen,
        trusted_proxies: args.trusted_proxies,
        allows_anonymous: args.allow_anonymous,
        oidc,
        mond,
        confd,
        luxi,
        ssconf,
        debug: ctx.globals.debug,
    };
    // Otherwise every request would print that it is waiting for a master.
    let client = ctx.client().await?.with_delay_callback(std::sync::Arc::new(|_, _| ()));
    Ok(ctx.machine.clone().run_gateway(client, args).await?)
}
