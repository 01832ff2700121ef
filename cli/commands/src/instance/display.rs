//! The address of an instance's graphical console.

use std::net::{IpAddr, SocketAddr};

use gantry_framework::output::values::Parameters;
use gantry_model::messages::OpenedDisplay;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::ParamRef;
use serde_json::Value;

/// The port of VNC's display 0.
const VNC_BASE_PORT: u16 = 5900;

/// The VNC or SPICE server of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Display {
    /// `vnc` or `spice`.
    pub(super) protocol: &'static str,
    node: String,
    /// An address, an interface, or the path of a socket.
    bind: String,
    port: u16,
    uses_tls: bool,

    /// The path of the password file on the node, if there is one.
    pub(super) password_file: Option<String>,
}

impl Display {
    /// Returns the display that the instance's configuration describes.
    pub(super) fn from_config(
        instance: &InstanceName,
        node: &NodeName,
        hvparams: &Parameters,
        port: Option<u16>,
    ) -> Option<Self> {
        let uses_tls = hvparams.get("spice_use_tls") == Some(&Value::Bool(true));
        Self::new(instance, node, port?, uses_tls, |name| hvparams.get(name)?.as_str())
    }

    /// Returns the display that the running guest was started with.
    pub(super) fn from_running(
        instance: &InstanceName,
        node: &NodeName,
        opened: &OpenedDisplay,
    ) -> Option<Self> {
        let uses_tls = opened.hvparams.get("spice_use_tls") == Some(ParamRef::Flag(true));
        Self::new(instance, node, opened.port?, uses_tls, |name| match opened.hvparams.get(name) {
            Some(ParamRef::Text(text)) => Some(text),
            _ => None,
        })
    }

    fn new<'a>(
        instance: &InstanceName,
        node: &NodeName,
        port: u16,
        uses_tls: bool,
        parameter: impl Fn(&str) -> Option<&'a str>,
    ) -> Option<Self> {
        let text =
            |name: &str| parameter(name).filter(|value| !value.is_empty()).map(str::to_owned);
        let vnc = text("vnc_bind_address").map(|bind| ("vnc", bind));
        let (protocol, mut bind) = vnc.or_else(|| Some(("spice", text("spice_bind")?)))?;
        if bind.starts_with('/') {
            bind = format!("{bind}/{instance}.{protocol}");
        }
        Some(Self {
            protocol,
            node: node.to_string(),
            bind,
            port,
            uses_tls,
            password_file: text(&format!("{protocol}_password_file")),
        })
    }

    fn address(&self) -> Option<IpAddr> {
        self.bind.parse().ok().filter(|address: &IpAddr| !address.is_unspecified())
    }

    /// Returns the node's name if the display is only reachable from that node.
    pub(super) fn restricted_to_node(&self) -> Option<&str> {
        let is_local = self.bind.starts_with('/') || self.bind == "lo";
        (is_local || self.address().is_some_and(|address| address.is_loopback()))
            .then_some(&self.node)
    }

    /// Returns the URL for `remote-viewer`.
    pub(super) fn url(&self) -> String {
        let Self { protocol, bind, port, .. } = self;
        let host = match self.address() {
            _ if bind.starts_with('/') => return format!("{protocol}+unix://{bind}"),
            Some(IpAddr::V6(address)) => format!("[{address}]"),
            Some(address) => address.to_string(),
            None if bind == "lo" => "localhost".to_owned(),
            None => self.node.clone(),
        };
        let before_port = if self.uses_tls { "?tls-port=" } else { ":" };
        format!("{protocol}://{host}{before_port}{port}")
    }

    /// Describes the display in the format of Ganeti's `gnt-instance info`.
    pub(super) fn describe(&self) -> String {
        let Self { protocol, node, bind, port, .. } = self;
        let location = match self.address() {
            _ if bind.starts_with('/') => return format!("{protocol} to {node}:{bind}"),
            Some(address) => format!("{} (node {node})", SocketAddr::new(address, *port)),
            None => format!("{node}:{port}"),
        };
        match port.checked_sub(VNC_BASE_PORT).filter(|_| *protocol == "vnc") {
            Some(display) => format!("vnc to {location} (display {display})"),
            None => format!("{protocol} to {location}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn display_on(protocol: &'static str, bind: &str) -> Display {
        let node = "n1".to_owned();
        let bind = bind.to_owned();
        Display { protocol, node, bind, port: 11_000, uses_tls: false, password_file: None }
    }

    // covers: H166
    #[test]
    fn url_has_an_address_that_the_viewer_can_reach() {
        assert_eq!(display_on("vnc", "0.0.0.0").url(), "vnc://n1:11000");
        assert_eq!(display_on("spice", "2001:db8::1").url(), "spice://[2001:db8::1]:11000");
        assert_eq!(display_on("spice", "/run/a.spice").url(), "spice+unix:///run/a.spice");
        let tls = Display { uses_tls: true, ..display_on("spice", "eth0") };
        assert_eq!(
            (tls.url().as_str(), tls.restricted_to_node()),
            ("spice://n1?tls-port=11000", None)
        );
        assert_eq!(display_on("vnc", "127.0.0.1").restricted_to_node(), Some("n1"));
    }

    #[test]
    fn description_has_ganetis_format() {
        assert_eq!(display_on("vnc", "0.0.0.0").describe(), "vnc to n1:11000 (display 5100)");
        let bound = "vnc to 192.0.2.1:11000 (node n1) (display 5100)";
        assert_eq!(display_on("vnc", "192.0.2.1").describe(), bound);
        assert_eq!(display_on("spice", "::").describe(), "spice to n1:11000");
    }
}
