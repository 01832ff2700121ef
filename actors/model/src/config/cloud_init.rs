//! The cloud-init parameters of instances that are installed from an image.
//!
//! The hypervisor driver builds cloud-init's seed from them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The parameter with public keys, one per line.
pub const SSH_KEYS: &str = "ssh-keys";

/// The parameter that cloud-init gets as its user data.
pub const USER_DATA: &str = "user-data";

/// The private parameter from which a guest's ssh host key is derived. Any random text will do.
pub const HOST_KEY_SEED: &str = "ssh-host-key-seed";

/// Maximum size of a parameter, as in most clouds. The parameters are sent with every guest start.
pub const CLOUD_INIT_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of name servers. The C library uses no more than this.
pub(super) const NAME_SERVERS_MAX: usize = 3;

/// The OS parameters that are meant for cloud-init.
pub const PARAMETERS: [&str; 5] = ["cloud-init", "dns", SSH_KEYS, "user", USER_DATA];

/// The cloud-init configuration of a guest, apart from its name and NICs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CloudInit {
    /// The account that gets the keys; `None` means the image's default user.
    pub user: Option<String>,
    /// Lines of `authorized_keys`.
    pub ssh_keys: Vec<String>,
    /// Name servers, for interfaces with a static address.
    pub dns: Vec<IpAddr>,
    /// Passed on unchanged; may be empty.
    pub user_data: String,
}

/// A parameter that cloud-init could not use. The value is omitted, as it may be a private key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloudInitError {
    /// There is no parameter of this name.
    #[error("images have no OS parameter {0}; they have {known}", known = PARAMETERS.join(", "))]
    Unknown(String),
    /// The parameter's name and a description of the accepted values.
    #[error("OS parameter {0} must be {1}")]
    BadValue(String, &'static str),
}

fn is_user_name(name: &str) -> bool {
    let is_first = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_other = |c: char| is_first(c) || c.is_ascii_digit() || c == '-';
    name.len() <= 32 && name.starts_with(is_first) && name.chars().all(is_other)
}

/// Whether a line of `authorized_keys` contains a public key. Options may precede the key type. A
/// key starts with the length of its type name, hence `AAAA`.
fn is_public_key(line: &str) -> bool {
    let is_type =
        |word: &str| ["ssh-", "ecdsa-", "sk-"].iter().any(|prefix| word.starts_with(prefix));
    let mut pairs = line.split_whitespace().zip(line.split_whitespace().skip(1));
    pairs.any(|(kind, key)| is_type(kind) && key.starts_with("AAAA"))
}

impl CloudInit {
    /// Parses the parameters; returns `None` if they disable cloud-init. Each is checked on its
    /// own, so that a new default cannot prevent an instance from starting.
    ///
    /// # Errors
    /// A [`CloudInitError`] for the first parameter that is unknown or invalid.
    pub fn from_parameters(
        params: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, CloudInitError> {
        let mut config = Self::default();
        let mut is_enabled = true;
        for (name, value) in params {
            let bad = |accepted| CloudInitError::BadValue(name.clone(), accepted);
            match name.as_str() {
                _ if value.len() > CLOUD_INIT_BYTES_MAX => return Err(bad("at most 64 KiB long")),
                "cloud-init" if matches!(value.as_str(), "yes" | "no") => {
                    is_enabled = value == "yes";
                }
                "cloud-init" => return Err(bad("yes or no")),
                "user" if is_user_name(value) => config.user = Some(value.clone()),
                "user" => return Err(bad("the name of an account, such as admin")),
                "dns" => {
                    let servers =
                        value.split_whitespace().map(str::parse).collect::<Result<Vec<_>, _>>();
                    let servers = servers.ok().filter(|servers| servers.len() <= NAME_SERVERS_MAX);
                    config.dns = servers
                        .ok_or_else(|| bad("up to three IP addresses, separated by spaces"))?;
                }
                SSH_KEYS => {
                    let lines = value.lines().map(str::trim);
                    let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
                    config.ssh_keys = keys.map(str::to_owned).collect();
                    if !config.ssh_keys.iter().all(|key| is_public_key(key)) {
                        return Err(bad("public keys as in authorized_keys, one per line"));
                    }
                }
                // cloud-init ignores user data whose first line does not declare its format.
                USER_DATA
                    if value.is_empty()
                        || ["#", "Content-Type:"]
                            .iter()
                            .any(|prefix| value.starts_with(prefix)) =>
                {
                    config.user_data.clone_from(value);
                }
                USER_DATA => return Err(bad("a text that begins with #cloud-config or #!")),
                _ => return Err(CloudInitError::Unknown(name.clone())),
            }
        }
        Ok(is_enabled.then_some(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, value: &str) -> Result<Option<CloudInit>, CloudInitError> {
        CloudInit::from_parameters(&[(name.to_owned(), value.to_owned())].into())
    }

    #[test]
    fn keys_are_read_as_in_authorized_keys() {
        let keys = ["ssh-ed25519 AAAAC3 me", "from=\"a,b\" ecdsa-sha2-nistp256 AAAAE2"];
        let found = read(SSH_KEYS, &format!("# ours\n{}\r\n\n{}\n", keys[0], keys[1]));
        assert_eq!(found.expect("valid").expect("on").ssh_keys, keys);
    }

    #[test]
    fn values_that_cloud_init_would_ignore_are_rejected() {
        let long = "#".repeat(CLOUD_INIT_BYTES_MAX + 1);
        for (name, value) in [
            (USER_DATA, long.as_str()),
            (SSH_KEYS, "/root/.ssh/id_ed25519.pub"),
            (USER_DATA, "packages: [nginx]"),
            ("user", "a b"),
            ("user", ""),
            ("dns", "ns.example"),
            ("cloud-init", "false"),
            ("users", "admin"),
        ] {
            assert!(read(name, value).expect_err(value).to_string().contains(name), "{value}");
        }
    }
}
