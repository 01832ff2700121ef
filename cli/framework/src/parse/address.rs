//! Parses listen addresses.

use std::net::SocketAddr;

use super::ParseError;

pub fn parse_socket_address(text: &str) -> Result<SocketAddr, ParseError> {
    let expected = "IP:PORT, such as 192.0.2.1:8000 or [::]:8000";
    text.parse().map_err(|_| ParseError::new("address", text, expected))
}
