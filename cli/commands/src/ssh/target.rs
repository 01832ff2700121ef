//! The options with which ssh reaches one guest.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use gantry_client::{ClientError, View};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::images::image_name_of;
use gantry_model::errors::FaultCode;
use gantry_model::names::InstanceName;
use gantry_model::query::Resource;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::profile::{Profile, create_private_dir};
use crate::installation::disk::file_error;
use crate::instance::console::{find_instance, shell_quote};

pub(crate) const SSH_PORT: u16 = 22;

/// After four unanswered probes at this interval in seconds, ssh gives up. A guest that is killed
/// does not close its connections.
const ALIVE_INTERVAL_S: u32 = 30;

#[derive(Deserialize)]
struct OsView {
    name: InstanceName,
    os: String,
}

impl View for OsView {
    const RESOURCE: Resource = Resource::Instance;
}

/// A guest, with the settings of `ssh_config(5)` for it.
pub(crate) struct Target {
    name: InstanceName,
    /// The account, unless it is left to ssh.
    pub(crate) user: Option<String>,
    options: Vec<(&'static str, String)>,
}

impl Target {
    /// Asks the guest's node how to log in, and stores the guest's host key.
    pub(crate) async fn find(
        ctx: &mut Context<'_>,
        name: &InstanceName,
        port: u16,
        user: Option<String>,
    ) -> Result<Self, CommandError> {
        let instance = find_instance(ctx, name).await?;
        let client = ctx.client().await?;
        let OsView { name, os } = client.get(name.as_str()).await?;
        let login = client.query_login(instance).await.map_err(|error| explain(error, &name))?;
        let profile = Profile::new(ctx, client.query_cluster().await?.cluster.uuid)?;
        // The node's answer ends up in files that configure ssh.
        let is_plain =
            |text: &String| text.chars().all(|c| c.is_ascii_alphanumeric() || "+/=_- ".contains(c));
        if !login.user.iter().chain(&login.host_key).all(is_plain) {
            return Err(CommandError::failure(format!(
                "the node of {name} has sent an invalid login"
            )));
        }
        let image_user = image_name_of(&os).and_then(crate::image::default_user).map(str::to_owned);
        let user = user.or(login.user.clone()).or(image_user);

        let mut options = vec![("ProxyCommand", proxy_command(ctx, &name, port)?)];
        options.extend(user.iter().map(|user| ("User", quote(user))));
        // Another port may lead to another server, such as one in a container.
        let host_key = login.host_key.filter(|_| port == SSH_PORT);
        let digest =
            Sha256::digest(format!("{instance} {} {port} {host_key:?}", login.installation));
        let alias = format!("gantry-{}", gantry_wire::hex(&digest[..8]));
        let file = store_host_key(&profile, &alias, host_key.as_deref())?;
        let checking = if host_key.is_some() { "yes" } else { "accept-new" };
        options.extend([
            ("HostKeyAlias", alias),
            ("UserKnownHostsFile", quote_path(&file)),
            ("StrictHostKeyChecking", checking.to_owned()),
            // Whoever controls the guest could use the agent.
            ("ForwardAgent", "no".to_owned()),
            ("UpdateHostKeys", "no".to_owned()),
            // A shared connection to another host of this name must not be used.
            ("ControlPath", "none".to_owned()),
            ("ServerAliveInterval", ALIVE_INTERVAL_S.to_string()),
        ]);
        // Naming one key turns the default ones off.
        if profile.own_key().exists() {
            let keys = std::iter::once(profile.own_key()).chain(profile.default_keys);
            options.extend(keys.map(|key| ("IdentityFile", quote_path(&key))));
        }
        Ok(Self { name, user, options })
    }

    /// The guest's name for ssh. Without the suffix, a project's member could name an instance
    /// after any host, and get the logins and settings that are meant for that one.
    fn host(&self) -> String {
        format!("{}.gantry", self.name)
    }

    /// The arguments of ssh, up to the command.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let options = self.options.iter().map(|(name, value)| format!("-o{name}={value}"));
        options.chain(["--".to_owned(), self.host()]).collect()
    }

    /// The same as a section of a configuration file.
    pub(crate) fn config_block(&self) -> String {
        let options = self.options.iter().map(|(name, value)| format!("    {name} {value}\n"));
        format!("Host {}\n{}\n", self.host(), options.collect::<String>())
    }
}

/// Adds the next step to an error about a guest that cannot be reached.
pub(super) fn explain(error: ClientError, name: &InstanceName) -> CommandError {
    let error = CommandError::from(error);
    match error.fault().map(|fault| fault.code) {
        Some(FaultCode::WrongState) => error.hint(format!(
            "`gantry instance info {name}` shows its state and addresses; `gantry instance startup \
             {name}` starts it"
        )),
        Some(FaultCode::EnvironmentError) => error.hint(format!(
            "the guest may still be booting, or its firewall may block the port; see `gantry \
             instance console {name}`"
        )),
        _ => error,
    }
}

fn quote(text: &str) -> String {
    if text.contains(' ') { format!("\"{text}\"") } else { text.to_owned() }
}

/// ssh expands `%` in paths and in the proxy's command.
fn quote_path(path: &Path) -> String {
    quote(&path.display().to_string().replace('%', "%%"))
}

fn proxy_command(
    ctx: &Context<'_>,
    name: &InstanceName,
    port: u16,
) -> Result<String, CommandError> {
    let state_dir = ctx.state_dir();
    let state_dir = std::path::absolute(&state_dir).map_err(file_error("find", &state_dir))?;
    let program = ctx.io.program.clone().unwrap_or_else(|| "gantry".into());
    let mut words = vec![program.display().to_string(), "ssh".into(), "--stdio".into()];
    words.extend(["--state-dir".into(), state_dir.display().to_string()]);
    if let Some(endpoint) = &ctx.globals.endpoint {
        words.extend(["--endpoint".into(), endpoint.clone()]);
    }
    if port != SSH_PORT {
        words.extend(["--port".into(), port.to_string()]);
    }
    words.push(name.to_string());
    let words: Vec<_> = words.iter().map(|word| shell_quote(word).replace('%', "%%")).collect();
    Ok(words.join(" "))
}

/// Returns the file with the guest's host key. Without a key, ssh writes it at the first login.
fn store_host_key(
    profile: &Profile,
    alias: &str,
    key: Option<&str>,
) -> Result<PathBuf, CommandError> {
    let dir = profile.dir.join("known_hosts");
    create_private_dir(&dir)?;
    let path = dir.join(alias);
    if let Some(key) = key {
        // Another ssh may be reading the file.
        let write = || {
            let mut file = tempfile::NamedTempFile::new_in(&dir)?;
            writeln!(file, "{alias} {key}")?;
            file.persist(&path).map(drop).map_err(|error| error.error)
        };
        write().map_err(file_error("write", &path))?;
    }
    Ok(path)
}
