//! Connects the node's end of a guest's interface to its bridge, switch or route.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{Command, CommandError, CommandRunner};
use gantry_model::objects::{GuestSpec, Nic, NicMode};

use crate::error::{HvError, invalid};
use crate::managed::on_path;

/// Places of iproute2.
pub(crate) const IP_PROGRAMS: [&str; 4] = ["/usr/sbin/ip", "/sbin/ip", "/usr/bin/ip", "/bin/ip"];

/// Places of Open vSwitch.
const OVS_PROGRAMS: [&str; 2] = ["/usr/bin/ovs-vsctl", "/bin/ovs-vsctl"];

/// How long a network script or tool may take: they talk to the kernel, scripts perhaps to a
/// controller. Lower fails starts behind a slow one; higher delays noticing one that hangs.
pub(crate) const NETWORK_TIME_MAX: Duration = Duration::from_secs(30);

/// Connects interfaces of guests.
#[derive(Clone, Copy)]
pub(crate) struct Wiring<'a> {
    pub(crate) runner: &'a dyn CommandRunner,
    /// A script that connects, instead of us.
    pub(crate) script: Option<&'a Path>,
}

/// The first of these programs that is installed.
pub(crate) fn program(
    runner: &dyn CommandRunner,
    places: &[&str],
    package: &'static str,
) -> Result<PathBuf, HvError> {
    let found = places.iter().map(PathBuf::from).find(|path| runner.has_program(path));
    found.ok_or_else(|| HvError::ProgramMissing { program: places[0].into(), package })
}

pub(crate) fn failed(attempt: &'static str, tap: &str) -> impl FnOnce(CommandError) -> HvError {
    move |source| HvError::Network { attempt, tap: tap.to_owned(), source: Box::new(source) }
}

impl Wiring<'_> {
    /// A link that is not there is refused before anything is made; a script knows its own.
    pub(crate) fn check_link(
        &self,
        nic_idx: usize,
        nic: &Nic,
        mode: NicMode,
    ) -> Result<(), HvError> {
        if self.script.is_some() {
            return Ok(());
        }
        let link = nic.nicparams.link.as_deref().unwrap_or_default();
        let class = Path::new("/sys/class/net").join(link);
        match mode {
            NicMode::Bridged if !class.join("bridge").is_dir() => Err(invalid(
                "link",
                link,
                &format!(
                    "a bridge of this node, for interface {nic_idx}. Create the bridge, or choose \
                     another link"
                ),
            )),
            NicMode::Routed if nic.ip.is_none() => Err(invalid(
                "ip",
                "none",
                &format!("an address, because interface {nic_idx} is routed"),
            )),
            NicMode::Openvswitch => {
                program(self.runner, &OVS_PROGRAMS, "openvswitch-switch").map(|_| ())
            }
            NicMode::Bridged | NicMode::Routed => Ok(()),
        }
    }

    /// Connects `tap`, which is the node's end of this interface of the guest.
    pub(crate) async fn connect(
        &self,
        tap: &str,
        spec: &GuestSpec,
        (nic_idx, nic): (usize, &Nic),
    ) -> Result<(), HvError> {
        if nic.is_for_communication() {
            isolate(tap).await?;
        }
        match self.script {
            Some(script) => self.run_script(script, tap, spec, nic_idx, nic).await,
            None => self.join_link(tap, nic).await,
        }
    }

    /// Removes what [`Wiring::connect`] leaves beyond the life of an interface.
    pub(crate) async fn forget(&self, tap: &str, nic: &Nic) -> Result<(), HvError> {
        if self.script.is_some() || nic.nicparams.mode != Some(NicMode::Openvswitch) {
            return Ok(());
        }
        let command = Command::new(program(self.runner, &OVS_PROGRAMS, "openvswitch-switch")?);
        let command = command.args(["--if-exists", "del-port", tap]).timeout(NETWORK_TIME_MAX);
        self.runner.run(command).await.map(drop).map_err(failed("take from its switch", tap))
    }

    async fn join_link(&self, tap: &str, nic: &Nic) -> Result<(), HvError> {
        let link = nic.nicparams.link.as_deref().unwrap_or_default();
        let vlan = nic.nicparams.vlan.as_deref().unwrap_or_default();
        self.ip(["link", "set", "dev", tap, "up"]).await?.map_err(failed("switch on", tap))?;
        match nic.nicparams.mode {
            Some(NicMode::Bridged) => {
                let joined = self.ip(["link", "set", "dev", tap, "master", link]).await?;
                joined.map_err(failed("put on its bridge", tap))
            }
            Some(NicMode::Routed) => {
                let Some(ip) = nic.ip else { return Ok(()) };
                let to = match ip {
                    IpAddr::V4(_) => format!("{ip}/32"),
                    IpAddr::V6(_) => format!("{ip}/128"),
                };
                let mut words = vec!["route", "replace", &to, "dev", tap];
                // As in Ganeti, the link of a routed interface is a table of routes.
                if !link.is_empty() {
                    words.extend(["table", link]);
                }
                self.ip(words).await?.map_err(failed("route to", tap))
            }
            Some(NicMode::Openvswitch) => {
                let mut command =
                    Command::new(program(self.runner, &OVS_PROGRAMS, "openvswitch-switch")?)
                        // A port outlives its interface and a reboot, with its old VLANs.
                        .args(["--if-exists", "del-port", tap, "--", "add-port", link, tap])
                        .timeout(NETWORK_TIME_MAX);
                command = command.args(ovs_vlan(vlan));
                let added = self.runner.run(command).await;
                added.map(|_| ()).map_err(failed("put on its switch", tap))
            }
            None => Ok(()),
        }
    }

    async fn run_script(
        &self,
        script: &Path,
        tap: &str,
        spec: &GuestSpec,
        nic_idx: usize,
        nic: &Nic,
    ) -> Result<(), HvError> {
        let mut command = Command::new(script).arg(tap).timeout(NETWORK_TIME_MAX);
        for (name, value) in script_environment(spec, (nic_idx, nic), tap) {
            command = command.env(name, value);
        }
        let ran = self.runner.run(command).await;
        ran.map(|_| ()).map_err(failed("connect", tap))
    }

    /// Runs `ip`; the outer error is that it is not there.
    pub(crate) async fn ip<'w>(
        &self,
        words: impl IntoIterator<Item = &'w str>,
    ) -> Result<Result<(), CommandError>, HvError> {
        let command = Command::new(program(self.runner, &IP_PROGRAMS, "iproute2")?)
            .args(words)
            .timeout(NETWORK_TIME_MAX);
        Ok(self.runner.run(command).await.map(|_| ()))
    }
}

/// Keeps the node from routing what comes from this interface.
async fn isolate(tap: &str) -> Result<(), HvError> {
    let setting = |family, name| PathBuf::from(format!("/proc/sys/net/{family}/conf/{tap}/{name}"));
    on_path("write", setting("ipv4", "forwarding"), |path| std::fs::write(path, "0")).await?;
    // A kernel without IPv6 has no such file.
    let disable = |path: &Path| if path.exists() { std::fs::write(path, "1") } else { Ok(()) };
    on_path("write", setting("ipv6", "disable_ipv6"), disable).await
}

/// The environment of a network script, with Ganeti's names.
pub(crate) fn script_environment<'a>(
    spec: &'a GuestSpec,
    (nic_idx, nic): (usize, &Nic),
    interface: &str,
) -> Vec<(&'a str, String)> {
    let mode = nic.nicparams.mode.map_or("", NicMode::as_str);
    let link = nic.nicparams.link.clone().unwrap_or_default();
    let mut env = vec![
        ("INSTANCE", spec.name.to_string()),
        ("MAC", nic.mac.clone()),
        ("MODE", mode.to_owned()),
        ("INTERFACE", interface.to_owned()),
        ("INTERFACE_INDEX", nic_idx.to_string()),
        ("INTERFACE_UUID", nic.uuid.to_string()),
        ("TAGS", spec.tags.join(" ")),
        ("VLAN", nic.nicparams.vlan.clone().unwrap_or_default()),
    ];
    env.extend(nic.ip.map(|ip| ("IP", ip.to_string())));
    env.extend(nic.name.clone().map(|name| ("INTERFACE_NAME", name)));
    if nic.nicparams.mode == Some(NicMode::Bridged) {
        env.push(("BRIDGE", link.clone()));
    }
    if !link.is_empty() {
        env.push(("LINK", link));
    }
    let network = nic.network.and_then(|network| spec.networks.get(&network));
    env.extend(network.into_iter().flatten().map(|(name, value)| (&**name, value.clone())));
    env
}

/// What `ovs-vsctl add-port` is told of a VLAN: `.n` untagged, `:a:b` trunks, `.n:a` both.
fn ovs_vlan(vlan: &str) -> Vec<String> {
    let (tag, trunks) = match vlan.split_once(':') {
        Some((tag, trunks)) => (tag, trunks),
        None => (vlan, ""),
    };
    let tag = tag.strip_prefix('.').unwrap_or(tag);
    let mut words = Vec::new();
    if !tag.is_empty() {
        words.push(format!("tag={tag}"));
    }
    if !trunks.is_empty() {
        words.push(format!("trunks={}", trunks.replace(':', ",")));
    }
    if !tag.is_empty() && !trunks.is_empty() {
        words.push("vlan_mode=native-untagged".to_owned());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C221
    #[test]
    fn vlans_become_tags_and_trunks() {
        let words = |vlan| ovs_vlan(vlan).join(" ");
        assert_eq!(words(""), "");
        assert_eq!(words(".10"), "tag=10");
        assert_eq!(words("10"), "tag=10");
        assert_eq!(words(":20:30"), "trunks=20,30");
        assert_eq!(words(".10:20"), "tag=10 trunks=20 vlan_mode=native-untagged");
    }
}
