//! Drops QEMU's privileges before its guest runs.
//!
//! QEMU opens disks, sockets and devices as root. Before the guest executes, QEMU chroots into an
//! empty directory and switches to another user, which drops all capabilities. That user need not
//! own anything, and a guest that escapes from QEMU finds no files and cannot signal any process.
//!
//! With the security models `auto` and `pool`, each guest has its own user on its node. Gantry does
//! not record these users: an id is in use as long as any process runs with it, even after a
//! restart of the daemon.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use gantry_host::accounts::{self, Account};
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::{KvmParams, SecurityModel, is_url};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{HvError, io_error};
use crate::kvm::cmdline::{escape_commas, invalid};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::run_dir::RunDir;

/// From this QEMU version on, the user and the chroot are properties of `-run-with`.
const RUN_WITH_VERSION_MIN: (u32, u32) = (9, 1);

/// The user ids of security model `auto`, which need no accounts. systemd leaves this range unused,
/// and the usual ranges of containers end below it.
const AUTO_UID_RANGE: (u32, u32) = (0x7000_0000, 0x70ff_ffff);

/// The seccomp filter, which denies system calls that QEMU never needs. It cannot deny changing the
/// user or spawning processes, because QEMU applies it before it daemonizes. The filter also keeps
/// programs from gaining privileges.
const SECCOMP_OPTIONS: &str = "on,obsolete=deny,resourcecontrol=deny";

/// The privileges that a running QEMU has dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Isolation {
    /// The user that QEMU runs as, unless it is the daemon's user.
    pub(crate) uid: Option<u32>,
    /// Whether QEMU is chrooted into [`RunDir::jail`].
    pub(crate) is_jailed: bool,
}

impl Isolation {
    /// Whether QEMU can open everything that the daemon can.
    pub(crate) fn is_none(self) -> bool {
        self == Self::default()
    }

    pub(crate) fn user(self) -> u32 {
        self.uid.unwrap_or_else(accounts::own_uid)
    }
}

/// Limit on account lookups per start, since each may query a directory server. A lower value
/// misses free accounts in a pool where many ids have none; a higher value delays a start if the
/// pool has no accounts at all.
const LOOKUPS_MAX: usize = 256;

/// The user ids that are reserved for guests that are starting.
pub(crate) type ReservedUids = Arc<Mutex<BTreeSet<u32>>>;

/// How the QEMU of a guest will drop its privileges.
#[derive(Default)]
pub(crate) struct RunAs {
    /// The options for QEMU's command line.
    pub(crate) options: Vec<String>,
    pub(crate) isolation: Isolation,
    /// A message for the job log, if the guest is less isolated than usual.
    pub(crate) note: Option<&'static str>,
    /// Held until QEMU runs as that user, or has failed to start.
    _reservation: Option<Reservation>,
}

/// Keeps other starts from taking a user id until it is dropped.
struct Reservation {
    reserved: ReservedUids,
    uid: u32,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        lock(&self.reserved).remove(&self.uid);
    }
}

fn lock(reserved: &ReservedUids) -> MutexGuard<'_, BTreeSet<u32>> {
    reserved.lock()
}

impl KvmHypervisor {
    /// Chooses the isolation that the parameters ask for. `version` is the output of `--version`,
    /// and `has_user_network` is true if a NIC uses QEMU's user-mode networking.
    pub(crate) async fn choose_run_as(
        &self,
        dir: &RunDir,
        spec: &GuestSpec,
        params: &KvmParams,
        version: &str,
        has_user_network: bool,
    ) -> Result<RunAs, HvError> {
        let model = params.security_model;
        let is_root = accounts::own_uid() == 0;
        if !is_root && matches!(model, SecurityModel::Pool | SecurityModel::User) {
            let accepted = "auto or none, because the daemon does not run as root";
            return Err(invalid("security_model", model, accepted));
        }
        if !is_root && params.use_chroot {
            let accepted = "false, because the daemon does not run as root";
            return Err(invalid("use_chroot", "true", accepted));
        }
        let mut note = None;
        let mut is_jailed = params.use_chroot;
        let (user, reservation) = match model {
            SecurityModel::Pool => Some(self.reserve_pool_user(dir, &spec.uid_pool).await?).unzip(),
            SecurityModel::User => {
                (Some(self.look_up_user(dir, &params.security_domain).await?), None)
            }
            SecurityModel::Auto if is_root => {
                let auto_user = self.reserve_auto_user(dir).await?;
                let reads_url =
                    is_url(&params.cdrom_image_path) || is_url(&params.cdrom2_image_path);
                note = match auto_user {
                    None => Some("QEMU runs as root: this container has no spare user ids"),
                    Some(_) if (reads_url || has_user_network) && !is_jailed => Some(
                        "QEMU can read the node's public files: it needs them to resolve names",
                    ),
                    Some(_) => None,
                };
                is_jailed |= note.is_none();
                auto_user.unzip()
            }
            _ => (None, None),
        };
        let jail = is_jailed.then(|| dir.jail());
        let name = user.as_ref().map(|user| user.name.as_str());
        let mut options = privilege_options(name, jail.as_deref(), parse_version(version));
        if model != SecurityModel::None {
            options.extend(["-sandbox", SECCOMP_OPTIONS].map(str::to_owned));
        }
        let isolation = Isolation { uid: user.map(|user| user.uid), is_jailed };
        Ok(RunAs { options, isolation, note, _reservation: reservation })
    }

    /// Reserves an id from [`AUTO_UID_RANGE`], unless the daemon's user namespace lacks them. The
    /// search starts at a random id, because other daemons on this machine do not see our
    /// reservations.
    async fn reserve_auto_user(
        &self,
        dir: &RunDir,
    ) -> Result<Option<(Account, Reservation)>, HvError> {
        let reserved = Arc::clone(&self.reserved_uids);
        let reserve = move |dir: &RunDir| {
            if !accounts::has_ids(AUTO_UID_RANGE)
                .map_err(io_error("read", Path::new("the map of user ids")))?
            {
                return Ok(None);
            }
            let first = AUTO_UID_RANGE.0
                + Uuid::new_v4().as_fields().0 % (AUTO_UID_RANGE.1 - AUTO_UID_RANGE.0);
            let synthetic_account = |uid| {
                Ok(Some(Account {
                    name: format!("{uid}:{uid}"),
                    uid,
                    gid: uid,
                    groups: Vec::new(),
                }))
            };
            reserve_from_pool(
                dir.instance(),
                &[(first, AUTO_UID_RANGE.1), AUTO_UID_RANGE],
                &reserved,
                synthetic_account,
            )
        };
        self.in_run_dir(dir, reserve).await
    }

    async fn look_up_user(&self, dir: &RunDir, user: &str) -> Result<Account, HvError> {
        let name = user.to_owned();
        let account =
            self.in_run_dir(dir, move |_| Ok(accounts::look_up_account_by_name(&name))).await?;
        match account.map_err(io_error("look up the user", Path::new(user)))? {
            Some(account) => Ok(account),
            None => Err(invalid("security_domain", user, "a user of the node")),
        }
    }

    /// Reserves an account of the pool that no process on this node uses or is about to use.
    async fn reserve_pool_user(
        &self,
        dir: &RunDir,
        pool: &[(u32, u32)],
    ) -> Result<(Account, Reservation), HvError> {
        let pool = pool.to_vec();
        let reserved = Arc::clone(&self.reserved_uids);
        let look_up = |uid: u32| {
            let account = accounts::look_up_account(uid);
            account.map_err(io_error("look up the user", Path::new(&uid.to_string())))
        };
        let account = self.in_run_dir(dir, move |dir| {
            reserve_from_pool(dir.instance(), &pool, &reserved, look_up)
        });
        account.await?.ok_or_else(|| {
            let accepted =
                "auto, none or user, because no account of the pool is free on this node";
            invalid("security_model", "pool", accepted)
        })
    }
}

fn reserve_from_pool(
    instance: InstanceUuid,
    pool: &[(u32, u32)],
    reserved: &ReservedUids,
    look_up: impl FnMut(u32) -> Result<Option<Account>, HvError>,
) -> Result<Option<(Account, Reservation)>, HvError> {
    // Hold the lock throughout, so that two starts cannot choose the same id.
    let mut taken = lock(reserved);
    let attempt = "find a user for";
    let in_use = gantry_host::list_active_uids().map_err(|source| HvError::Process {
        attempt,
        instance,
        source,
    })?;
    let busy = taken.union(&in_use).copied().collect();
    let Some(account) = find_free_account(pool, &busy, look_up)? else { return Ok(None) };
    taken.insert(account.uid);
    let reservation = Reservation { reserved: Arc::clone(reserved), uid: account.uid };
    Ok(Some((account, reservation)))
}

/// Returns the first id of the pool that is not busy and has an account. Root is never chosen.
fn find_free_account(
    pool: &[(u32, u32)],
    busy: &BTreeSet<u32>,
    mut look_up: impl FnMut(u32) -> Result<Option<Account>, HvError>,
) -> Result<Option<Account>, HvError> {
    let ids = pool.iter().flat_map(|(lower, higher)| *lower..=*higher);
    for uid in ids.filter(|uid| *uid != 0 && !busy.contains(uid)).take(LOOKUPS_MAX) {
        if let Some(account) = look_up(uid)? {
            return Ok(Some(account));
        }
    }
    Ok(None)
}

/// Returns QEMU's options for the user and the chroot. An unknown version gets the older syntax,
/// which far more versions understand.
fn privilege_options(
    user: Option<&str>,
    jail: Option<&Path>,
    version: Option<(u32, u32)>,
) -> Vec<String> {
    let is_new = version.is_some_and(|version| version >= RUN_WITH_VERSION_MIN);
    let jail = jail.map(Path::to_string_lossy);
    let settings = [("chroot", "-chroot", jail.as_deref()), ("user", "-runas", user)];
    let option = |(property, legacy_option, value): (&str, &str, Option<&str>)| {
        Some(if is_new {
            ["-run-with".to_owned(), format!("{property}={}", escape_commas(value?))]
        } else {
            [legacy_option.to_owned(), value?.to_owned()]
        })
    };
    settings.into_iter().filter_map(option).flatten().collect()
}

/// Parses the major and minor version from `QEMU emulator version 7.2.15 (Debian …)`.
fn parse_version(text: &str) -> Option<(u32, u32)> {
    let (_, rest) = text.split_once("version ")?;
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_free_uid(pool: &[(u32, u32)], busy: &[u32]) -> Option<u32> {
        let look_up = |uid| {
            let name = format!("guest{uid}");
            let account = Account { name, uid, gid: 100, groups: Vec::new() };
            Ok((uid % 2 == 0).then_some(account))
        };
        let busy = busy.iter().copied().collect();
        find_free_account(pool, &busy, look_up).expect("looked up").map(|account| account.uid)
    }

    // covers: H45
    #[test]
    fn the_first_free_account_of_the_pool_is_taken() {
        assert_eq!(first_free_uid(&[(2001, 2010), (3000, 3000)], &[]), Some(2002));
        assert_eq!(first_free_uid(&[(2001, 2010), (3000, 3000)], &[2002, 2006]), Some(2004));
        assert_eq!(first_free_uid(&[(2001, 2004), (3000, 3000)], &[2002, 2004]), Some(3000));
        assert_eq!(first_free_uid(&[(2001, 2004)], &[2002, 2004]), None);
        assert_eq!(first_free_uid(&[(2001, 2001)], &[]), None, "it has no account");
        assert_eq!(first_free_uid(&[(0, 0)], &[]), None, "root is never chosen");
    }

    // covers: H45
    #[test]
    fn dropping_a_reservation_frees_the_uid() {
        let reserved = ReservedUids::default();
        lock(&reserved).insert(7);
        let reservation = Reservation { reserved: Arc::clone(&reserved), uid: 7 };
        assert!(lock(&reserved).contains(&7));
        drop(reservation);
        assert!(lock(&reserved).is_empty());
    }

    // covers: H45 H46
    #[test]
    fn the_version_decides_which_option_names_the_user() {
        for (text, expected) in [
            ("QEMU emulator version 7.2.15 (Debian 1:7.2+dfsg-7)", "-runas guests"),
            ("QEMU emulator version 9.0.4", "-runas guests"),
            ("QEMU emulator version 9.1.0", "-run-with user=guests"),
            ("QEMU emulator version 10.0.2 (v10.0.2)", "-run-with user=guests"),
            ("something else", "-runas guests"),
        ] {
            assert_eq!(
                privilege_options(Some("guests"), None, parse_version(text)).join(" "),
                expected,
                "{text}"
            );
        }
    }
}
