//! Access control for the daemon's local socket, based on the peer's process credentials.
//!
//! Root and the daemon's own user are admins. Other users get their role from the [`LocalGroups`]
//! that they are in. Groups are looked up when a process connects, so a change needs no restart.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::accounts::{self, Account};
use gantry_link::local::{GateError, LocalConfig, LocalCredentials, LocalGate, LocalListener};
use gantry_runtime::{BlockingClass, Platform, System};
use gantry_wire::{ErrorChain, Role};
use parking_lot::Mutex;
use tokio::sync::{AcquireError, Semaphore};
use tokio::time::Instant;

use crate::error::DaemonError;
use crate::state_dir::{NodeFile, StateDir};

/// Timeout of a group lookup. A directory server answers in milliseconds or not at all. A higher
/// value makes commands wait for a dead server; a lower one rejects users if the network is slow.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an access decision is cached. A longer time locks out users who were just added to a
/// group. Without the cache, a process that connects in a loop would cause a lookup each time.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// Maximum number of cached decisions. Each takes about as much memory as a line of text.
const CACHE_ENTRIES_MAX: usize = 1_000;

/// Maximum number of concurrent lookups, which share their threads with other work. With fewer, one
/// slow lookup would delay all commands.
const LOOKUPS_MAX: usize = 4;

/// Socket mode if any of the groups exists. Anyone may connect, and the daemon checks access: a
/// file can have only one group, and only the daemon can tell a rejected user the reason.
const MODE_SHARED: u32 = 0o666;

/// Socket mode if none of the groups exists.
const MODE_OWNER: u32 = 0o600;

/// Groups whose members may talk to the daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalGroups {
    /// Members have full access.
    pub admin: String,
    /// Members have read-only access.
    pub reader: String,
    /// Members have read-only access, including serial consoles.
    pub console: String,
}

impl Default for LocalGroups {
    fn default() -> Self {
        let [admin, reader, console] = gantry_wire::LOCAL_GROUPS.map(str::to_owned);
        Self { admin, reader, console }
    }
}

/// The GIDs of [`LocalGroups`]; `None` for a group that does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct GroupIds {
    admin: Option<u32>,
    reader: Option<u32>,
    console: Option<u32>,
}

impl LocalGroups {
    fn look_up(&self) -> std::io::Result<GroupIds> {
        Ok(GroupIds {
            admin: accounts::look_up_gid(&self.admin)?,
            reader: accounts::look_up_gid(&self.reader)?,
            console: accounts::look_up_gid(&self.console)?,
        })
    }
}

/// Opens the local socket. Returns `None` if it cannot be bound: commands then use the network, so
/// an overlong path or a file system without sockets does not keep the node from starting.
pub(crate) async fn listen(
    state_dir: &StateDir,
    file: &NodeFile,
    groups: LocalGroups,
    system: &System,
) -> Result<Option<LocalListener>, DaemonError> {
    let platform = system.platform().clone();
    let Some(runtime) = platform.control_runtime() else { return Ok(None) };
    let gate = GroupGate {
        own_uid: accounts::own_uid(),
        groups,
        platform,
        cache: Mutex::default(),
        lookups: Semaphore::new(LOOKUPS_MAX),
    };
    let ids = gate
        .look_up_group_ids()
        .await
        .map_err(|error| DaemonError::Input(ErrorChain(&error).to_string()))?;
    let is_shared = ids != GroupIds::default();
    state_dir.create_socket_dir(is_shared)?;
    let path = state_dir.socket();
    let config = LocalConfig {
        path: path.clone(),
        mode: if is_shared { MODE_SHARED } else { MODE_OWNER },
        cluster: gantry_link::identity::ClusterUuid(file.cluster.0),
        node: system.node(),
        boot: system.boot(),
        inbound: system.inbound(),
        gate: Arc::new(gate),
        runtime,
    };
    match LocalListener::start(config) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) => {
            let path = display(path);
            tracing::warn!(path, error = %ErrorChain(&error),
                "no local socket: commands use the network");
            Ok(None)
        }
    }
}

/// Makes commands wait for the socket while the returned file is open. Without this lock, commands
/// try the network instead, so a failure here is no reason to stop the daemon.
pub fn lock_serving_file(state_dir: &StateDir) -> Option<File> {
    state_dir.load_node().ok()??;
    let path = state_dir.path().join(gantry_client::SERVING_FILE);
    let file = File::options().create(true).append(true).read(true).mode(MODE_OWNER).open(path);
    let locked = file.and_then(|file| file.lock_shared().map(|()| file));
    locked.inspect_err(|error| tracing::warn!(%error, "commands will not wait for restarts")).ok()
}

fn display(path: PathBuf) -> String {
    path.display().to_string()
}

/// Why a local process gets no role.
#[derive(Debug, thiserror::Error)]
enum AccessError {
    #[error("{what} could not be looked up")]
    Lookup { what: String, source: Box<dyn Error + Send + Sync> },
    #[error(transparent)]
    LookupsClosed(AcquireError),
    #[error(transparent)]
    NotAMember(NotAMember),
}

/// A user who is in none of the groups.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is neither root nor in group {} (full access), {} (read-only) or {} (read-only and serial \
     consoles)",
    self.user(),
    self.groups.admin,
    self.groups.reader,
    self.groups.console
)]
struct NotAMember {
    uid: u32,
    /// `None` if the user has no account.
    name: Option<String>,
    groups: LocalGroups,
}

impl NotAMember {
    fn user(&self) -> String {
        match &self.name {
            Some(name) => format!("user {name}"),
            None => format!("uid {}", self.uid),
        }
    }
}

/// Assigns roles to local processes by group membership.
struct GroupGate {
    own_uid: u32,
    groups: LocalGroups,
    platform: Platform,
    cache: Mutex<BTreeMap<(u32, u32), CacheEntry>>,
    lookups: Semaphore,
}

/// The error is shared, because a cached decision is returned to several connections.
type AccessDecision = Result<Role, Arc<AccessError>>;

/// A cached decision for a UID and GID, and when it was made.
type CacheEntry = (Instant, AccessDecision);

impl GroupGate {
    async fn look_up_group_ids(&self) -> Result<GroupIds, AccessError> {
        let groups = self.groups.clone();
        self.look_up("the groups of the local socket", move || groups.look_up()).await
    }

    async fn look_up<T: Send + 'static>(
        &self,
        what: &str,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, AccessError> {
        let deadline = self.platform.clock().now() + LOOKUP_TIMEOUT;
        let lookup = self.platform.run_blocking(
            BlockingClass::Quick,
            "look up groups",
            what,
            deadline,
            work,
        );
        let source: Box<dyn Error + Send + Sync> = match lookup.await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => Box::new(error),
            Err(error) => Box::new(error),
        };
        Err(AccessError::Lookup { what: what.to_owned(), source })
    }

    async fn authorize(&self, peer: LocalCredentials) -> AccessDecision {
        if self.is_owner(peer.uid) {
            return Ok(Role::Admin);
        }
        let _lookup = self.lookups.acquire().await.map_err(AccessError::LookupsClosed)?;
        if let Some(decision) = self.cached_decision(peer) {
            return decision;
        }
        let decision = self.look_up_role(peer).await.map_err(Arc::new);
        let mut cache = self.cache.lock();
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.clear();
        }
        cache.insert((peer.uid, peer.gid), (Instant::now(), decision.clone()));
        decision
    }

    fn cached_decision(&self, peer: LocalCredentials) -> Option<AccessDecision> {
        let cache = self.cache.lock();
        let (cached_at, decision) = cache.get(&(peer.uid, peer.gid))?;
        (cached_at.elapsed() < CACHE_TTL).then(|| decision.clone())
    }

    async fn look_up_role(&self, peer: LocalCredentials) -> Result<Role, AccessError> {
        let groups = self.groups.clone();
        let lookup = move || Ok((accounts::look_up_account(peer.uid)?, groups.look_up()?));
        let what = format!("the groups of uid {}", peer.uid);
        let (account, ids) = self.look_up(&what, lookup).await?;
        role_from_groups(peer, account.as_ref(), &self.groups, ids).map_err(AccessError::NotAMember)
    }
}

impl LocalGate for GroupGate {
    fn is_owner(&self, uid: u32) -> bool {
        uid == 0 || uid == self.own_uid
    }

    fn lookup_role(&self, peer: LocalCredentials) -> BoxFuture<'_, Result<Role, GateError>> {
        Box::pin(async move { self.authorize(peer).await.map_err(GateError::from) })
    }
}

/// Returns the role of a user who is neither root nor the daemon's user.
fn role_from_groups(
    peer: LocalCredentials,
    account: Option<&Account>,
    groups: &LocalGroups,
    ids: GroupIds,
) -> Result<Role, NotAMember> {
    let is_in = |group: Option<u32>| {
        let member =
            |gid| gid == peer.gid || account.is_some_and(|account| account.groups.contains(&gid));
        group.is_some_and(member)
    };
    if is_in(ids.admin) {
        return Ok(Role::Admin);
    }
    if is_in(ids.console) {
        return Ok(Role::Console);
    }
    if is_in(ids.reader) {
        return Ok(Role::Reader);
    }
    let name = account.map(|account| account.name.clone());
    Err(NotAMember { uid: peer.uid, name, groups: groups.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: GroupIds = GroupIds { admin: Some(70), reader: Some(71), console: Some(72) };

    fn role_for(gid: u32, groups: &[u32], ids: GroupIds) -> Result<Role, NotAMember> {
        let peer = LocalCredentials { uid: 1000, gid, pid: None };
        let name = "bob".to_owned();
        let account = Account { name, uid: 1000, gid: 100, groups: groups.to_vec() };
        role_from_groups(peer, Some(&account), &LocalGroups::default(), ids)
    }

    #[test]
    fn the_most_privileged_group_decides_the_role() {
        assert_eq!(role_for(100, &[100, 70], IDS), Ok(Role::Admin));
        assert_eq!(role_for(100, &[100, 71], IDS), Ok(Role::Reader));
        assert_eq!(role_for(100, &[70, 71], IDS), Ok(Role::Admin));
        assert_eq!(role_for(100, &[71, 72], IDS), Ok(Role::Console));
    }

    #[test]
    fn the_group_of_the_process_itself_counts() {
        assert_eq!(role_for(71, &[100], IDS), Ok(Role::Reader));
    }

    #[test]
    fn rejection_names_the_user_and_the_groups() {
        let message = role_for(100, &[100], IDS).expect_err("not a member").to_string();
        for word in ["bob", "gantry-admin", "gantry-rdonly"] {
            assert!(message.contains(word), "{message}");
        }
    }

    #[test]
    fn a_group_that_does_not_exist_has_no_members() {
        role_for(0, &[0], GroupIds::default()).expect_err("no group exists");
    }

    #[test]
    fn a_user_without_an_account_is_shown_by_uid() {
        let peer = LocalCredentials { uid: 4242, gid: 4242, pid: None };
        let message = role_from_groups(peer, None, &LocalGroups::default(), IDS)
            .expect_err("not a member")
            .to_string();
        assert!(message.starts_with("uid 4242"), "{message}");
    }
}
