//! Ganeti's RAPI users file, with lines of the form `name password [options]`.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use argon2::{Argon2, PasswordHasher as _, PasswordVerifier as _};
use gantry_model::accounts::PasswordHash;
use gantry_wire::hex;
use md5::{Digest as _, Md5};
use subtle::ConstantTimeEq as _;

use super::rights::Rights;
use crate::{GatewayError, files, sha256};

pub(super) const FILE: &str = "users";

/// The realm is part of `{HA1}` hashes, so it must not change.
pub(crate) const REALM: &str = "Ganeti Remote API";

/// Placeholder in the password column for a user or `@group` of the OIDC provider.
const OIDC_PLACEHOLDER: &str = "{oidc}";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Password {
    Plain(String),
    Ha1(String),
    Argon2(String),
}

impl Password {
    fn parse(text: &str) -> Result<Self, String> {
        let scheme = text.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        match scheme.map(|(scheme, rest)| (scheme.to_lowercase(), rest)) {
            None => Ok(Self::Plain(text.to_owned())),
            Some((_, "")) => Err("the password is empty".to_owned()),
            Some((scheme, rest)) if scheme == "cleartext" => Ok(Self::Plain(rest.to_owned())),
            Some((scheme, rest)) if scheme == "ha1" => Ok(Self::Ha1(rest.to_lowercase())),
            Some((scheme, rest)) if scheme == "argon2" => Ok(Self::Argon2(rest.to_owned())),
            Some(_) => {
                Err("the password's scheme must be cleartext, HA1, argon2 or oidc".to_owned())
            }
        }
    }

    /// Checks a password. Takes tens of milliseconds with Argon2.
    pub(super) fn verify(&self, name: &str, candidate: &str) -> bool {
        let constant_time_eq = |left: &str, right: &str| {
            bool::from(sha256(&[left.as_bytes()]).ct_eq(&sha256(&[right.as_bytes()])))
        };
        match self {
            Self::Plain(stored) => constant_time_eq(stored, candidate),
            Self::Ha1(stored) => {
                constant_time_eq(stored, &hex(&Md5::digest(format!("{name}:{REALM}:{candidate}"))))
            }
            Self::Argon2(stored) => {
                Argon2::default().verify_password(candidate.as_bytes(), stored.as_str()).is_ok()
            }
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Users {
    pub(super) local: BTreeMap<String, (Password, Rights)>,
    pub(super) oidc: BTreeMap<String, Rights>,
}

/// Splits a line into name, password and options. Returns `None` for comments and blank lines.
fn split_line(line: &str) -> Option<[&str; 3]> {
    fn split_first_word(text: &str) -> (&str, &str) {
        let text = text.trim();
        text.split_once(char::is_whitespace).unwrap_or((text, ""))
    }
    let (name, rest) = split_first_word(line);
    let (password, options) = split_first_word(rest);
    (!name.is_empty() && !name.starts_with('#')).then(|| [name, password, options.trim()])
}

impl Users {
    /// Parses the file and skips invalid lines. Rejecting the file would keep the old file in
    /// force, including users who were just removed.
    fn parse(text: &str) -> (Self, Vec<String>) {
        let mut users = Self::default();
        let mut problems = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let problem = split_line(line)
                .and_then(|[name, password, options]| users.add(name, password, options).err());
            problems.extend(problem.map(|reason| format!("line {number}: {reason}")));
        }
        (users, problems)
    }

    /// As in Ganeti, the last line for a name wins.
    fn add(&mut self, name: &str, password: &str, options: &str) -> Result<(), String> {
        if password.eq_ignore_ascii_case(OIDC_PLACEHOLDER) {
            self.oidc.remove(name);
            self.oidc.insert(name.to_owned(), options.parse()?);
            return Ok(());
        }
        self.local.remove(name);
        if password.is_empty() {
            return Err("the password is missing".to_owned());
        }
        if password.contains(char::REPLACEMENT_CHARACTER) {
            return Err("the password is not in UTF-8".to_owned());
        }
        if name.contains(':') || name.starts_with('@') {
            return Err("only a name of the OIDC provider can have a colon, or begin with @".into());
        }
        self.local.insert(name.to_owned(), (Password::parse(password)?, options.parse()?));
        Ok(())
    }

    pub(super) fn read(path: &Path, content: io::Result<Vec<u8>>, _last: Option<&Self>) -> Self {
        let path = path.display();
        let content = content.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%path, %error, "the users in this file cannot log in");
            }
            Vec::new()
        });
        let (users, problems) = Self::parse(&String::from_utf8_lossy(&content));
        for problem in problems {
            tracing::error!(%path, problem, "a user is ignored");
        }
        users
    }
}

/// Hashes a password with Argon2 and a random salt. It takes tens of milliseconds.
#[must_use]
pub fn hash_password(password: &str) -> PasswordHash {
    let salt = uuid::Uuid::new_v4();
    let hash = Argon2::default().hash_password_with_salt(password.as_bytes(), salt.as_bytes());
    PasswordHash(hash.expect("Argon2 takes passwords of up to 4 GiB").to_string())
}

/// A change to one entry of the users file.
#[derive(Clone)]
pub enum UserChange {
    /// Adds or replaces the user.
    Set {
        /// `None` for a user or `@group` of the OIDC provider.
        password: Option<String>,
        /// The user's rights, such as `read,operate:tag=web`.
        rights: String,
    },
    /// Removes the user.
    Remove,
}

fn read_users_file(directory: &Path) -> Result<String, GatewayError> {
    let path = directory.join(FILE);
    // The gateway's account could plant a symlink here to make root copy another file for it.
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    match std::fs::File::options()
        .read(true)
        .custom_flags(flags)
        .open(&path)
        .and_then(io::read_to_string)
    {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(GatewayError::file(&path)),
    }
}

fn check_name(name: &str) -> Result<(), GatewayError> {
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control();
    if name.is_empty() || name.starts_with('#') || name.contains(is_forbidden) {
        let text = format!("the name {name:?} must be one word that does not begin with #");
        return Err(GatewayError::Input(text));
    }
    Ok(())
}

/// Validates a user's name and rights. `is_oidc` is set for a user or `@group` of the provider.
///
/// # Errors
/// [`GatewayError::Input`] if the name or the rights are invalid.
pub fn check_user(name: &str, is_oidc: bool, rights: &str) -> Result<(), GatewayError> {
    check_name(name)?;
    let password = if is_oidc { OIDC_PLACEHOLDER } else { "any" };
    Users::default().add(name, password, rights).map_err(GatewayError::Input)
}

/// Changes one user in the users file in `directory` and leaves all other lines as they are.
/// Returns whether the user existed.
///
/// # Errors
/// [`GatewayError::Input`] if the name or the rights are invalid, [`GatewayError::File`] if the
/// file cannot be read or written.
pub fn change_user(directory: &Path, name: &str, change: UserChange) -> Result<bool, GatewayError> {
    let new_line = match change {
        UserChange::Set { password, rights } => {
            let rights = rights.replace(char::is_control, " ");
            check_user(name, password.is_none(), &rights)?;
            let hash = password.map(|password| hash_password(&password).0);
            let password =
                hash.map_or(OIDC_PLACEHOLDER.to_owned(), |hash| format!("{{argon2}}{hash}"));
            files::make_directory(directory, 0o700)?;
            format!("{name} {password} {rights}\n")
        }
        UserChange::Remove => {
            check_name(name)?;
            String::new()
        }
    };
    // Without the lock, concurrent commands could overwrite each other's change.
    let locked = std::fs::File::open(directory).and_then(|file| file.lock().map(|()| file));
    let _lock = locked.map_err(GatewayError::file(directory))?;
    let old = read_users_file(directory)?;
    let (replaced, others): (Vec<&str>, Vec<&str>) = old
        .lines()
        .partition(|line| split_line(line).is_some_and(|[line_name, ..]| line_name == name));
    let text = others.iter().map(|line| format!("{line}\n")).collect::<String>() + &new_line;
    let path = directory.join(FILE);
    files::replace(&path, text.as_bytes(), 0o600).map_err(GatewayError::file(&path))?;
    Ok(!replaced.is_empty())
}

/// A line of the users file, without its password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUser {
    /// The user name, or `@group` for a group of the OIDC provider.
    pub name: String,
    /// The login method: `argon2`, `HA1`, `cleartext`, `oidc` or `unknown`.
    pub login: &'static str,
    /// The user's rights, such as `read,operate:tag=web`.
    pub rights: String,
    /// The reason why the line is ignored, if it is.
    pub problem: Option<String>,
}

/// Lists the users file in `directory`, in file order.
///
/// # Errors
/// [`GatewayError::File`] if the file cannot be read.
pub fn list_users(directory: &Path) -> Result<Vec<ListedUser>, GatewayError> {
    let text = read_users_file(directory)?;
    let lines = Vec::from_iter(text.lines().filter_map(split_line));
    let is_oidc = |password: &str| password.eq_ignore_ascii_case(OIDC_PLACEHOLDER);
    let row = |(index, &words): (usize, &[&str; 3])| {
        let [name, password, options] = words;
        let login = match Password::parse(password) {
            _ if is_oidc(password) => "oidc",
            Ok(Password::Plain(_)) => "cleartext",
            Ok(Password::Ha1(_)) => "HA1",
            Ok(Password::Argon2(_)) => "argon2",
            Err(_) => "unknown",
        };
        let rights = if options.is_empty() { "list" } else { options };
        let is_same =
            |other: &[&str; 3]| other[0] == name && is_oidc(other[1]) == is_oidc(password);
        let problem = if lines[index + 1..].iter().any(is_same) {
            Some("a later line has the same name".to_owned())
        } else {
            Users::default().add(name, password, options).err()
        };
        ListedUser { name: name.to_owned(), login, rights: rights.to_owned(), problem }
    };
    Ok(lines.iter().enumerate().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::super::rights::Right;
    use super::*;

    // covers: X3
    #[test]
    fn accepts_all_three_ganeti_password_formats() {
        let hash = hex(&Md5::digest("c:Ganeti Remote API:secret")).to_uppercase();
        let text =
            format!("# x\na secret\n b\t{{ClearText}}secret read\nc {{HA1}}{hash} read, write");
        let (users, problems) = Users::parse(&text);
        assert_eq!((users.local.len(), problems), (3, Vec::new()));
        for (name, (password, _)) in &users.local {
            assert!(password.verify(name, "secret") && !password.verify(name, "secre"), "{name}");
        }
        assert!(users.local["c"].1.has(Right::Write) && !users.local["a"].1.has(Right::Read));
    }

    // covers: X4
    #[test]
    fn invalid_line_locks_out_only_its_user() {
        let text = "a x write\na x raed\nb\nc {sha}x\nd {cleartext}\ne {oidc} read\nf x\n";
        let (users, problems) = Users::parse(text);
        assert_eq!(
            (Vec::from_iter(users.local.keys()), problems.len()),
            (vec![&"f".to_owned()], 4)
        );
    }

    #[test]
    fn setting_a_user_hashes_the_password_and_keeps_other_lines() {
        let dir = tempfile::tempdir().expect("made");
        std::fs::write(dir.path().join(FILE), "# kept\nann old\nbob x").expect("written");
        let change = UserChange::Set { password: Some("new one".into()), rights: "read".into() };
        assert!(change_user(dir.path(), "ann", change).expect("changed"));
        let text = read_users_file(dir.path()).expect("there");
        assert!(text.starts_with("# kept\nbob x\nann {argon2}$argon2id$"), "{text}");
        let (password, _) = &Users::parse(&text).0.local["ann"];
        assert!(password.verify("ann", "new one") && !password.verify("ann", "old"));
    }

    #[test]
    fn symlink_is_not_followed() {
        let dir = tempfile::tempdir().expect("made");
        std::fs::write(dir.path().join("other"), "kept").expect("written");
        std::os::unix::fs::symlink("other", dir.path().join(FILE)).expect("linked");
        change_user(dir.path(), "ann", UserChange::Remove).expect_err("a link");
    }

    #[test]
    fn parsing_never_panics() {
        bolero::check!().with_type::<String>().for_each(|text| drop(Users::parse(text)));
    }
}
