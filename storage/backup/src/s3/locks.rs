//! S3 Object Lock in compliance mode, which nobody can shorten or end.

use std::io;

use gantry_http::reqwest::{Method, StatusCode};
use gantry_model::units::Timestamp;

use super::error::S3Error;
use super::signed::Request;
use super::{S3, xml};
use crate::lock::LockPeriod;
use crate::store::ObjectLock;

const MODE: &str = "COMPLIANCE";

/// A bucket whose objects are locked.
pub(super) struct LockedBucket<'a> {
    pub(super) bucket: &'a S3,
    pub(super) period: LockPeriod,
}

impl LockedBucket<'_> {
    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), S3Error> {
        let mut request = Request::new(Method::PUT, self.bucket.key(name), Vec::new());
        request.headers = vec![
            ("x-amz-object-lock-mode", MODE.to_owned()),
            ("x-amz-object-lock-retain-until-date", self.period.until.to_rfc3339()),
        ];
        self.bucket.send_signed(request.with_body(bytes.to_vec())).map(drop)
    }

    fn retention_request(&self, method: Method, name: &str) -> Request {
        Request::new(method, self.bucket.key(name), vec![("retention", String::new())])
    }

    fn is_locked(&self, name: &str) -> Result<bool, S3Error> {
        let body = self.bucket.send_signed(self.retention_request(Method::GET, name))?;
        let [mode, until] = xml::read_fields(&body, ["Mode", "RetainUntilDate"]);
        Ok(mode == MODE && xml::parse_time(&until) >= Some(self.period.until))
    }
}

impl ObjectLock for LockedBucket<'_> {
    fn until(&self) -> Timestamp {
        self.period.until
    }

    fn check_enabled(&self) -> io::Result<()> {
        let request =
            Request::new(Method::GET, String::new(), vec![("object-lock", String::new())]);
        match self.bucket.send_signed(request) {
            Ok(body) if xml::read_fields(&body, ["ObjectLockEnabled"]) == ["Enabled"] => Ok(()),
            Err(error) if error.status() != Some(StatusCode::NOT_FOUND) => Err(error.into()),
            _ => Err(S3Error::NoObjectLock.into()),
        }
    }

    fn extend(&self, name: &str) -> io::Result<()> {
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{MODE}</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            self.period.until.to_rfc3339()
        );
        let request = self.retention_request(Method::PUT, name).with_body(body.into_bytes());
        match self.bucket.send_signed(request) {
            Ok(_) => Ok(()),
            // It has been removed since it was listed. A delete marker has no retention.
            Err(error)
                if error.is_missing_object()
                    || error.status() == Some(StatusCode::METHOD_NOT_ALLOWED) =>
            {
                Ok(())
            }
            // The server refuses to shorten a lock from the time of a longer period.
            Err(_) if self.is_locked(name).unwrap_or(false) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
