//! The earlier versions of the objects in a bucket with versioning, which object lock implies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::io;

use gantry_http::reqwest::{Method, StatusCode};
use gantry_model::units::Timestamp;

use super::error::S3Error;
use super::signed::Request;
use super::{PAGE_KEYS_MAX, S3, record_token, xml};
use crate::repository::BACKUPS_DIR;
use crate::store::{Store, blob_directories, map_in_parallel};

/// One version of an object, or the marker of its removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: String,
    pub(super) modified: Timestamp,
    pub(super) is_latest: bool,
    pub(super) is_delete_marker: bool,
}

/// The version that was current at a time. `history` has the newest first.
fn version_at(history: &[Version], at: Timestamp) -> Option<&Version> {
    history
        .iter()
        .find(|version| version.modified <= at)
        .filter(|version| !version.is_delete_marker)
}

/// The versions that no view since `start` needs, oldest first. `history` has the newest first.
fn expired_versions(history: &[Version], start: Timestamp) -> Vec<&Version> {
    let Some(position) = history.iter().position(|version| version.modified <= start) else {
        return Vec::new();
    };
    let n_needed = position + usize::from(!history[position].is_delete_marker);
    history[n_needed..].iter().rev().collect()
}

impl S3 {
    /// The versions of each object in `directory` whose name starts with `prefix`, newest first.
    fn list_versions(
        &self,
        directory: &str,
        prefix: &str,
    ) -> Result<BTreeMap<String, Vec<Version>>, S3Error> {
        let directory = self.directory_key(directory);
        let mut histories: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        let mut seen_markers = HashSet::new();
        let mut markers = Vec::new();
        loop {
            let mut query = vec![
                ("versions", String::new()),
                ("prefix", format!("{directory}{prefix}")),
                ("delimiter", "/".to_owned()),
                ("max-keys", PAGE_KEYS_MAX.to_string()),
            ];
            query.append(&mut markers);
            let page = xml::read_versions(&self.send_signed(Request::new(
                Method::GET,
                String::new(),
                query,
            ))?)?;
            for (key, version) in page.versions {
                let name = key.strip_prefix(&directory).ok_or(S3Error::UnrequestedKey)?;
                histories.entry(name.to_owned()).or_default().push(version);
            }
            let Some([key, version]) = page.next else { break };
            record_token(&mut seen_markers, &format!("{key} {version}"))?;
            markers.push(("key-marker", key));
            markers.extend((!version.is_empty()).then_some(("version-id-marker", version)));
        }
        for history in histories.values_mut() {
            history.sort_by_key(|version| Reverse((version.is_latest, version.modified)));
        }
        Ok(histories)
    }

    /// Frees the space of what was replaced or removed before `start`, if its lock has ended.
    pub(super) fn remove_expired_versions(&self, start: Timestamp) -> io::Result<()> {
        for directory in blob_directories().chain([BACKUPS_DIR.to_owned(), String::new()]) {
            let histories = self.list_versions(&directory, "")?;
            let remove = |(name, history): (&String, &Vec<Version>)| {
                let key = format!("{}{name}", self.directory_key(&directory));
                for version in expired_versions(history, start) {
                    let query = vec![("versionId", version.id.clone())];
                    match self.send_signed(Request::new(Method::DELETE, key.clone(), query)) {
                        // It is still locked. Removing its delete marker would bring it back.
                        Err(error)
                            if matches!(
                                error.status(),
                                Some(StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST)
                            ) =>
                        {
                            break;
                        }
                        removed => drop(removed?),
                    }
                    gantry_host::stall::report_progress();
                }
                Ok::<_, S3Error>(())
            };
            map_in_parallel(self.n_workers(), histories.iter(), remove)?;
            gantry_host::stall::report_progress();
        }
        Ok(())
    }
}

/// A bucket as it was at an earlier time. It cannot be changed.
pub(crate) struct EarlierView {
    pub(crate) bucket: S3,
    pub(crate) at: Timestamp,
}

impl EarlierView {
    fn find(&self, name: &str) -> io::Result<Option<Version>> {
        let (directory, file) = name.rsplit_once('/').unwrap_or(("", name));
        let histories = self.bucket.list_versions(directory, file)?;
        Ok(histories.get(file).and_then(|history| version_at(history, self.at)).cloned())
    }

    fn refuse<T>(&self) -> io::Result<T> {
        let text = format!("the repository is a read-only view as of {}", self.at.to_utc_text());
        Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
    }
}

impl Store for EarlierView {
    fn create(&self) -> io::Result<bool> {
        Err(io::Error::other(format!("the bucket had no repository at {}", self.at.to_utc_text())))
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(version) = self.find(name)? else { return Ok(None) };
        let request =
            Request::new(Method::GET, self.bucket.key(name), vec![("versionId", version.id)]);
        Ok(Some(self.bucket.send_signed(request)?))
    }

    fn has(&self, name: &str) -> io::Result<bool> {
        Ok(self.find(name)?.is_some())
    }

    fn put(&self, _name: &str, _bytes: &[u8]) -> io::Result<()> {
        self.refuse()
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        self.refuse()
    }

    fn list(&self, directory: &str, prefix: &str) -> io::Result<Vec<String>> {
        let mut histories = self.bucket.list_versions(directory, prefix)?;
        histories.retain(|_, history| version_at(history, self.at).is_some());
        Ok(histories.into_keys().collect())
    }

    fn flush(&self, _directory: &str) -> io::Result<()> {
        Ok(())
    }

    fn clean(&self) -> io::Result<()> {
        self.refuse()
    }

    fn n_unconfirmed(&self) -> Option<u64> {
        None
    }

    fn n_workers(&self) -> usize {
        self.bucket.n_workers()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written at 10, replaced at 20, removed at 30, and written again at 40.
    fn history() -> Vec<Version> {
        let version = |at: u64| Version {
            id: at.to_string(),
            modified: Timestamp(at),
            is_latest: at == 40,
            is_delete_marker: at == 30,
        };
        [40, 30, 20, 10].map(version).into()
    }

    #[test]
    fn a_view_has_the_version_that_was_current() {
        let history = history();
        let found = [5, 10, 25, 35, 45].map(|at| version_at(&history, Timestamp(at)));
        assert_eq!(
            found.map(|found| found.map(|version| version.modified.0)),
            [None, Some(10), Some(20), None, Some(40)]
        );
    }

    #[test]
    fn only_versions_that_no_later_view_has_expire() {
        let history = history();
        let expired = |start| -> Vec<u64> {
            expired_versions(&history, Timestamp(start))
                .iter()
                .map(|version| version.modified.0)
                .collect()
        };
        assert_eq!(
            [5, 15, 25, 35, 45].map(expired),
            [vec![], vec![], vec![10], vec![10, 20, 30], vec![10, 20, 30]]
        );
    }
}
