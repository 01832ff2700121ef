//! The cookies of browsers. With the prefix `__Host-`, a browser accepts them only over HTTPS and
//! only for this exact host.

use cookie::time::Duration;
use cookie::{Cookie, CookieBuilder, SameSite};
use hyper::HeaderMap;
use hyper::header::COOKIE;

/// Holds the token of a session.
pub(crate) const SESSION: CookieKind =
    CookieKind { name: "__Host-gantry", same_site: SameSite::Strict, max_age: None };

/// Holds the secret of a pending OIDC login. The browser must send it with the provider's redirect.
pub(crate) const LOGIN: CookieKind = CookieKind {
    name: "__Host-gantry-login",
    same_site: SameSite::Lax,
    max_age: Some(Duration::minutes(10)),
};

pub(crate) struct CookieKind {
    pub(crate) name: &'static str,
    same_site: SameSite,
    /// `None` keeps it until the browser closes.
    max_age: Option<Duration>,
}

impl CookieKind {
    pub(crate) fn read<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let lines = headers.get_all(COOKIE).into_iter().filter_map(|line| line.to_str().ok());
        let mut cookies = lines.flat_map(Cookie::split_parse).flatten();
        cookies.find(|cookie| cookie.name() == self.name)?.value_raw()
    }

    /// The `Set-Cookie` header that stores `value`.
    pub(crate) fn set(&self, value: &str) -> String {
        let mut cookie = self.builder(value).build();
        cookie.set_max_age(self.max_age);
        cookie.to_string()
    }

    /// The `Set-Cookie` header that deletes the cookie.
    pub(crate) fn remove(&self) -> String {
        self.builder("").removal().to_string()
    }

    fn builder<'a>(&self, value: &'a str) -> CookieBuilder<'a> {
        Cookie::build((self.name, value))
            .path("/")
            .secure(true)
            .http_only(true)
            .same_site(self.same_site)
    }
}
