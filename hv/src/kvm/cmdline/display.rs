//! The display of a guest: VNC or SPICE, graphics card, keyboard.

use std::net::IpAddr;
use std::path::PathBuf;

use gantry_host::Command;
use gantry_model::config::machine::Controller;
use gantry_model::params::{
    GraphicsCard, KvmParams, SpiceImageCompression, SpiceStreamingVideo, SpiceWanCompression,
};

use super::machine::controller_address;
use super::{LaunchPlan, escape_commas, invalid};
use crate::error::HvError;
use crate::kvm::qmp::machine::DisplayProtocol;

/// The port of VNC's display 0.
const VNC_BASE_PORT: u16 = 5_900;

/// Where the VNC or SPICE server of a guest listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Display {
    /// The guest has no display server.
    None,
    /// On this address and port.
    Tcp(IpAddr, u16),
    /// On the Unix socket with this path.
    Socket(PathBuf),
}

/// The configured listen address of a display, before an interface name is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DisplayBind<'a> {
    /// Needs no resolution.
    Resolved(Display),
    /// On the address of this network interface, and this port.
    Interface(&'a str, u16),
}

/// Returns the protocol, and the name and value of the parameter with its bind address.
pub(crate) fn server_settings(params: &KvmParams) -> (DisplayProtocol, &'static str, &str) {
    match params.spice_bind.as_str() {
        "" => (DisplayProtocol::Vnc, "vnc_bind_address", &params.vnc_bind_address),
        bind => (DisplayProtocol::Spice, "spice_bind", bind),
    }
}

/// Parses the bind address of the display from the parameters.
pub(crate) fn parse_bind<'a>(
    params: &'a KvmParams,
    guest: &str,
    port: Option<u16>,
) -> Result<DisplayBind<'a>, HvError> {
    let (protocol, field, bind) = server_settings(params);
    if bind.is_empty() {
        return Ok(DisplayBind::Resolved(Display::None));
    }
    if bind.starts_with('/') {
        let socket = PathBuf::from(bind).join(format!("{guest}.{protocol}"));
        return Ok(DisplayBind::Resolved(Display::Socket(socket)));
    }
    let Some(port) = port.filter(|port| *port >= VNC_BASE_PORT) else {
        let accepted = "empty, because no network port is reserved for this instance";
        return Err(invalid(field, bind, accepted));
    };
    Ok(match bind.parse() {
        Ok(address) => DisplayBind::Resolved(Display::Tcp(address, port)),
        Err(_) => DisplayBind::Interface(bind, port),
    })
}

/// Returns a warning for the job log if a TCP display requires neither password nor certificate.
pub(crate) fn open_display_warning(params: &KvmParams, display: &Display) -> Option<String> {
    let Display::Tcp(address, port) = display else { return None };
    let has_password = params.one_time_password
        || !params.vnc_password_file.is_empty()
        || !params.spice_password_file.is_empty();
    (!has_password && !params.vnc_x509_verify).then(|| {
        format!(
            "anyone who reaches port {port} of {address}, including every user of the node, gets \
         the guest's screen and keyboard; set one_time_password=true, or empty {}",
            server_settings(params).1
        )
    })
}

/// Adds the display server, the graphics card and the keymap.
pub(crate) fn with_display(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let params = plan.params;
    command = if params.spice_bind.is_empty() {
        with_vnc(command, params, plan.display)
    } else {
        with_spice(command, params, plan.display)
    };
    // Add a card even without a display, because the boot loaders of published images expect one.
    let card = params.vga.unwrap_or(GraphicsCard::Std).as_str();
    command = command.args(["-vga", card]);
    if params.keymap.is_empty() { command } else { command.args(["-k", &params.keymap]) }
}

fn with_vnc(mut command: Command, params: &KvmParams, display: &Display) -> Command {
    let mut vnc = match display {
        Display::None => return command,
        Display::Tcp(address, port) => {
            std::net::SocketAddr::new(*address, port.saturating_sub(VNC_BASE_PORT)).to_string()
        }
        Display::Socket(path) => format!("unix:{}", escape_commas(&path.to_string_lossy())),
    };
    // Without a bind address the socket is private to the daemon and needs no authentication.
    if params.vnc_bind_address.is_empty() {
        return command.args(["-vnc", &vnc]);
    }
    // QEMU then rejects all clients until a password is set.
    if params.one_time_password || !params.vnc_password_file.is_empty() {
        vnc.push_str(",password=on");
    }
    if params.vnc_tls {
        command = command.args(["-object", &vnc_credentials(params)]);
        vnc.push_str(",tls-creds=vnctls0");
    }
    command.args(["-vnc", &vnc])
}

fn vnc_credentials(params: &KvmParams) -> String {
    if params.vnc_x509_path.is_empty() {
        return "tls-creds-anon,id=vnctls0,endpoint=server".to_owned();
    }
    let verify = if params.vnc_x509_verify { "on" } else { "off" };
    let dir = escape_commas(&params.vnc_x509_path);
    format!("tls-creds-x509,id=vnctls0,endpoint=server,verify-peer={verify},dir={dir}")
}

/// Adds the channel of SPICE's agent. Call it after the guest agent's channel is added.
pub(crate) fn with_spice_agent(mut command: Command, plan: &LaunchPlan<'_>) -> Command {
    let params = plan.params;
    if params.spice_bind.is_empty() || !params.spice_use_vdagent {
        return command;
    }
    let is_shared = plan.spec.machine.board.has_shared_serial_bus;
    let bus = if is_shared { "serial-bus0" } else { "spice-bus0" };
    let has_bus = is_shared && params.use_guest_agent;
    if !has_bus {
        let controller = if is_shared { Controller::Serial } else { Controller::SpiceSerial };
        let address = controller_address(plan.spec, controller);
        command = command.args(["-device", &format!("virtio-serial-pci,id={bus}{address}")]);
    }
    command
        .args(["-chardev", "spicevmc,id=vdagent0,name=vdagent"])
        .arg("-device")
        .arg(format!("virtserialport,bus={bus}.0,chardev=vdagent0,name=com.redhat.spice.0"))
}

fn with_spice(command: Command, params: &KvmParams, display: &Display) -> Command {
    let listen = match display {
        Display::None => return command,
        Display::Socket(path) => format!("unix=on,addr={}", escape_commas(&path.to_string_lossy())),
        Display::Tcp(address, port) if params.spice_use_tls => {
            let [dir, ciphers] = [&params.spice_x509_path, &params.spice_tls_ciphers]
                .map(|value| escape_commas(value));
            format!("addr={address},tls-port={port},x509-dir={dir},tls-ciphers={ciphers}")
        }
        Display::Tcp(address, port) => format!("addr={address},port={port}"),
    };
    let is_open = !params.one_time_password && params.spice_password_file.is_empty();
    let switch = |is_on| if is_on { "on" } else { "off" };
    let options = [
        ("disable-ticketing", switch(is_open)),
        ("agent-mouse", switch(params.spice_use_vdagent)),
        ("playback-compression", switch(params.spice_playback_compression)),
        (
            "image-compression",
            params.spice_image_compression.map_or("", SpiceImageCompression::as_str),
        ),
        (
            "jpeg-wan-compression",
            params.spice_jpeg_wan_compression.map_or("", SpiceWanCompression::as_str),
        ),
        (
            "zlib-glz-wan-compression",
            params.spice_zlib_glz_wan_compression.map_or("", SpiceWanCompression::as_str),
        ),
        ("streaming-video", params.spice_streaming_video.map_or("", SpiceStreamingVideo::as_str)),
    ];
    let non_empty = options.into_iter().filter(|(_, value)| !value.is_empty());
    command
        .arg("-spice")
        .arg(non_empty.fold(listen, |joined, (name, value)| format!("{joined},{name}={value}")))
}
