//! GET requests that follow redirects.
//!
//! reqwest can follow them too, but then drops the password of a proxy when the host changes.

use reqwest::header::{HeaderMap, LOCATION};
use reqwest::{Client, Response, Url};

use crate::RequestError;

/// A mirror network needs two or three. A higher value only delays the error for a loop.
const REDIRECTS_MAX: usize = 10;

/// Why a redirect was not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    /// The redirects probably form a loop.
    #[error("the server redirects more than {REDIRECTS_MAX} times")]
    TooMany,
    /// The target cannot be parsed or has another scheme.
    #[error("the server redirects to an address that is not a valid http or https URL")]
    InvalidTarget,
    /// The response would no longer be authenticated.
    #[error("the server redirects from https to http")]
    Downgrade,
}

/// Sends a GET request, follows redirects, and returns the last response, whatever its status.
///
/// `client` must come from [`client_builder`](crate::client_builder). A user and password in `url`
/// are sent only to its origin, but `headers` are sent to every server, so they must not be secret.
///
/// # Errors
/// [`RequestError::InvalidUrl`], [`RequestError::Send`] or [`RequestError::Redirect`].
pub async fn get(client: &Client, url: &str, headers: HeaderMap) -> Result<Response, RequestError> {
    let mut url = Url::parse(url).ok().filter(is_http).ok_or(RequestError::InvalidUrl)?;
    for _ in 0..=REDIRECTS_MAX {
        let response = client.get(url.clone()).headers(headers.clone()).send().await?;
        if response.status().is_redirection()
            && let Some(location) = response.headers().get(LOCATION)
        {
            url = resolve_redirect(&url, &String::from_utf8_lossy(location.as_bytes()))?;
        } else {
            return Ok(response);
        }
    }
    Err(RedirectError::TooMany.into())
}

pub(crate) fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

/// Returns the URL to request after `from` has redirected to `location`.
fn resolve_redirect(from: &Url, location: &str) -> Result<Url, RedirectError> {
    let mut target =
        from.join(location).ok().filter(is_http).ok_or(RedirectError::InvalidTarget)?;
    if from.scheme() == "https" && target.scheme() != "https" {
        return Err(RedirectError::Downgrade);
    }
    if target.origin() == from.origin() && target.username().is_empty() {
        target.set_username(from.username()).map_err(|()| RedirectError::InvalidTarget)?;
        target.set_password(from.password()).map_err(|()| RedirectError::InvalidTarget)?;
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_tls_and_takes_the_password_only_to_the_same_origin() {
        let from = Url::parse("https://ann:s%40fe@host/a/b").expect("valid");
        for (location, expected) in [
            ("c", Ok("https://ann:s%40fe@host/a/c")),
            ("https://host/c", Ok("https://ann:s%40fe@host/c")),
            ("https://host:8443/c", Ok("https://host:8443/c")),
            ("//mirror/c", Ok("https://mirror/c")),
            ("http://host/c", Err(RedirectError::Downgrade)),
            ("ftp://host/c", Err(RedirectError::InvalidTarget)),
            ("file:///etc/shadow", Err(RedirectError::InvalidTarget)),
        ] {
            let target = resolve_redirect(&from, location).map(String::from);
            assert_eq!(target, expected.map(str::to_owned), "{location}");
        }
    }
}
