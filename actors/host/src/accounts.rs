//! Looks up local users and groups through the name service switch (files, LDAP).
//!
//! Any call may wait for a directory server, so async callers must use a blocking pool.

use std::ffi::CString;
use std::io;

use nix::unistd::{Gid, Group, Uid, User, geteuid, getgrouplist};

/// A user account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The login name.
    pub name: String,
    /// The user id.
    pub uid: u32,
    /// The primary group id.
    pub gid: u32,
    /// The ids of all groups that the user belongs to.
    pub groups: Vec<u32>,
}

/// The effective user id of this process.
#[must_use]
pub fn own_uid() -> u32 {
    geteuid().as_raw()
}

/// Whether this process's user namespace maps the inclusive range `ids`, both as user ids and as
/// group ids. A container often has only the first 65,536.
///
/// # Errors
/// The I/O error from reading /proc.
pub fn has_ids(ids: (u32, u32)) -> io::Result<bool> {
    for map in ["/proc/self/uid_map", "/proc/self/gid_map"] {
        match std::fs::read_to_string(map) {
            Ok(text) if !map_covers(&text, ids) => return Ok(false),
            // A kernel without user namespaces has no such file, and all ids are available.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(true)
}

/// Whether one line of an id map covers the inclusive range `ids`. Each line holds the first id
/// inside the namespace, the first id outside, and the count.
fn map_covers(text: &str, ids: (u32, u32)) -> bool {
    let (first, last) = ids;
    text.lines().any(|line| {
        let numbers: Vec<u64> =
            line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let [from, _, count] = numbers[..] else { return false };
        from <= first.into() && from + count > last.into()
    })
}

/// Looks up a user by id; `None` if there is no such user.
///
/// # Errors
/// The OS error if the name service fails.
pub fn look_up_account(uid: u32) -> io::Result<Option<Account>> {
    User::from_uid(Uid::from_raw(uid))?.map(build_account).transpose()
}

/// Looks up a user by name; `None` if there is no such user.
///
/// # Errors
/// The OS error if the name service fails.
pub fn look_up_account_by_name(name: &str) -> io::Result<Option<Account>> {
    User::from_name(name)?.map(build_account).transpose()
}

/// Looks up the id of a group by name; `None` if there is no such group.
///
/// # Errors
/// The OS error if the name service fails.
pub fn look_up_gid(name: &str) -> io::Result<Option<u32>> {
    Ok(Group::from_name(name)?.map(|group| group.gid.as_raw()))
}

fn build_account(user: User) -> io::Result<Account> {
    let uid = user.uid.as_raw();
    let gid = user.gid.as_raw();
    let name = CString::new(user.name.as_str())?;
    let groups = getgrouplist(&name, Gid::from_raw(gid))?;
    let groups = groups.into_iter().map(Gid::as_raw).collect();
    Ok(Account { name: user.name, uid, gid, groups })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_in_its_own_group() {
        let root = look_up_account(0).expect("looked up").expect("every machine has it");
        assert_eq!((root.name.as_str(), root.gid), ("root", 0));
        assert!(root.groups.contains(&0), "{root:?}");
        assert_eq!(look_up_account_by_name("root").expect("looked up"), Some(root));
        assert_eq!(look_up_gid("root").expect("looked up"), Some(0));
    }

    #[test]
    fn a_container_has_only_the_ids_of_its_map() {
        assert!(map_covers("         0          0 4294967295\n", (1 << 30, 1 << 31)));
        assert!(map_covers("0 1000 1\n1 100000 65536\n", (2, 65_536)));
        assert!(!map_covers("0 1000 1\n1 100000 65536\n", (2, 65_537)));
    }

    #[test]
    fn unknown_users_and_groups_are_none() {
        assert_eq!(look_up_account_by_name("gantry-no-such-user").expect("looked up"), None);
        assert_eq!(look_up_account(0xffff_fff0).expect("looked up"), None);
        assert_eq!(look_up_gid("gantry-no-such-group").expect("looked up"), None);
    }
}
