//! Authentication, sessions and per-user rate limits.
//!
//! A login only establishes identity. Rights are looked up for each request, in the users file or
//! in the cluster's accounts, so a change also applies to existing sessions and open streams.

pub(crate) mod accounts;
mod caller;
pub(crate) mod cookies;
pub(crate) mod oidc;
pub(crate) mod rights;
mod second_factor;
mod throttle;
pub(crate) mod users;

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use gantry_client::Client;
use gantry_model::accounts::{TOKEN_PREFIX, Token};
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use self::accounts::{AccountsCopy, Freshness};
pub(crate) use self::caller::{Caller, Credential};
use self::caller::{invalid_token, login_ended};
use self::oidc::{Grant, Oidc};
use self::rights::Right;
pub(crate) use self::second_factor::GivenCode;
use self::throttle::Throttle;
use self::users::{Password, Users, hash_password};
use crate::files::WatchedFile;
use crate::outage::Outage;
use crate::response::{ApiError, ApiResult};
use crate::server::rate_limit_address;
use crate::{GatewayError, Options, sha256};

/// How long a session lasts: one working day. A higher value leaves a forgotten browser logged in
/// for longer.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3_600);

/// The maximum number of sessions per user. A further login ends the user's oldest session.
const SESSIONS_MAX: usize = 64;

/// Size of the cache of verified passwords and tokens. The cache is cleared when it is full.
const VERIFIED_LOGINS_MAX: usize = 10_000;

/// The maximum number of concurrent password or token checks. Each Argon2 hash takes 19 MiB and a
/// CPU, and each request to the OIDC provider takes a socket.
const CONCURRENT_VERIFICATIONS_MAX: usize = 2;

/// How often an open stream checks that its user still has the required rights.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Limits one user's concurrent requests and streams.
struct UserPermits {
    requests: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

pub(crate) struct Access {
    users: WatchedFile<Users>,
    pub(crate) accounts: AccountsCopy,
    outage: Outage,
    pub(crate) oidc: Option<Oidc>,
    allows_anonymous: bool,
    /// The expiry time and user of each session, keyed by the hash of its cookie.
    sessions: Mutex<HashMap<[u8; 32], (Instant, Caller)>>,
    /// Verified logins, keyed by the hash of the credentials.
    verified: Mutex<HashMap<[u8; 32], Caller>>,
    password_verifications: Arc<Semaphore>,
    /// Limits token checks separately from password checks, so that a hanging OIDC provider cannot
    /// block local users.
    token_verifications: Arc<Semaphore>,
    /// Hashes of credentials that await verification and are already counted as a guess.
    pending: Mutex<HashSet<[u8; 32]>>,
    /// Failed logins per address and user name.
    guesses_by_name: Throttle<(IpAddr, [u8; 32])>,
    /// Failed logins per address.
    guesses_by_address: Throttle<IpAddr>,
    /// Audit log entries for denied requests, per address.
    denials: Throttle<IpAddr>,
    /// Changes per user with write access.
    writer_changes: Throttle<String>,
    /// Changes per user without write access.
    other_changes: Throttle<String>,
    permits: Mutex<HashMap<(String, bool), UserPermits>>,
}

/// Removes a hash from the set of pending credentials when dropped.
struct PendingGuard<'a>(&'a Mutex<HashSet<[u8; 32]>>, [u8; 32]);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

/// Parses the user name and password from a Basic `Authorization` header.
fn parse_basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, rest) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = base64::engine::general_purpose::STANDARD.decode(rest.trim()).ok()?;
    let text = String::from_utf8(decoded).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    text.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

fn wrong_login() -> ApiError {
    ApiError::unauthorized("wrong user name or password")
}

impl Access {
    pub(crate) fn new(
        client: Client,
        outage: Outage,
        options: &Options,
    ) -> Result<Self, GatewayError> {
        let oidc = options.oidc.clone().map(|oidc| Oidc::new(oidc, &options.directory));
        let users = WatchedFile::new(options.directory.join(users::FILE));
        if options.listen.is_some() {
            // Log problems with the users file at startup, not only at the first login.
            users.get(Users::read);
        }
        Ok(Self::from_parts(client, outage, users, oidc.transpose()?, options.allows_anonymous))
    }

    fn from_parts(
        client: Client,
        outage: Outage,
        users: WatchedFile<Users>,
        oidc: Option<Oidc>,
        allows_anonymous: bool,
    ) -> Self {
        Self {
            users,
            accounts: AccountsCopy::new(client),
            outage,
            oidc,
            allows_anonymous,
            sessions: Mutex::default(),
            verified: Mutex::default(),
            password_verifications: Arc::new(Semaphore::new(CONCURRENT_VERIFICATIONS_MAX)),
            token_verifications: Arc::new(Semaphore::new(CONCURRENT_VERIFICATIONS_MAX)),
            pending: Mutex::default(),
            guesses_by_name: Throttle::new(10, Duration::from_secs(6)),
            guesses_by_address: Throttle::new(100, Duration::from_secs(1)),
            denials: Throttle::new(1_000, Duration::from_secs(1)),
            writer_changes: Throttle::new(2_000, Duration::from_millis(5)),
            other_changes: Throttle::new(100, Duration::from_secs(1)),
            permits: Mutex::default(),
        }
    }

    /// Authenticates a request by its `Authorization` header or its session cookie.
    pub(crate) async fn identify(&self, headers: &HeaderMap, from: IpAddr) -> ApiResult<Caller> {
        let header = headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default());
        if let Some((scheme, rest)) =
            header.map(|value| value.split_once(' ').unwrap_or((value, "")))
        {
            if scheme.eq_ignore_ascii_case("bearer") {
                return self.authenticate_token(rest.trim(), from).await;
            }
            let (name, password) = parse_basic_credentials(headers).ok_or_else(wrong_login)?;
            return self.authenticate_user(&name, &password, None, from).await;
        }
        let key = cookies::SESSION.read(headers).map(|token| sha256(&[token.as_bytes()]));
        let caller =
            key.and_then(|key| self.sessions.lock().get(&key).map(|(_, caller)| caller.clone()));
        self.validate(&caller.unwrap_or_else(Caller::anonymous), Freshness::Current).await
    }

    /// Checks that the login is still valid and returns the caller with its current rights.
    pub(crate) async fn revalidate(&self, caller: &Caller) -> ApiResult<Caller> {
        self.validate(caller, Freshness::Recent).await
    }

    async fn validate(&self, caller: &Caller, freshness: Freshness) -> ApiResult<Caller> {
        let is_open =
            |key| self.sessions.lock().get(key).is_some_and(|(expiry, _)| *expiry > Instant::now());
        if !caller.session.as_ref().is_none_or(is_open) {
            return Err(login_ended());
        }
        let rights = self.look_up_rights(caller, freshness).await?;
        Ok(Caller { rights, ..caller.clone() })
    }

    /// Counts a login attempt as failed until the returned closure is called. Over the limit, even
    /// the correct password is rejected; otherwise the response would still reveal it.
    fn begin_guess(&self, name: &str, from: IpAddr) -> ApiResult<impl FnOnce() + '_> {
        let key = (rate_limit_address(from), sha256(&[name.as_bytes()]));
        // The per-address limit comes first, so that one address cannot fill the table with names.
        let is_address_allowed = self.guesses_by_address.take(&key.0);
        if !(is_address_allowed && self.guesses_by_name.take(&key)) {
            if is_address_allowed {
                self.guesses_by_address.refund(&key.0);
            }
            return Err(ApiError::too_many_requests(
                "too many failed logins from this address; wait a few seconds",
            ));
        }
        Ok(move || {
            self.guesses_by_name.refund(&key);
            self.guesses_by_address.refund(&key.0);
        })
    }

    /// Verifies credentials with `check`, unless they are cached and still valid.
    /// `lookup` provides its input. It may wait for the master, so it runs without a permit.
    async fn verify<T, F: Future<Output = ApiResult<Caller>>>(
        &self,
        name: &str,
        secret: &str,
        from: IpAddr,
        lookup: impl Future<Output = ApiResult<T>>,
        check: impl FnOnce(T, OwnedSemaphorePermit) -> F,
    ) -> ApiResult<Caller> {
        let key = sha256(&[name.as_bytes(), secret.as_bytes()]);
        let find_cached = async || {
            let caller = self.verified.lock().get(&key).cloned();
            match caller {
                Some(caller) => match self.validate(&caller, Freshness::Current).await {
                    Err(error) if error.code == "unauthorized" => Ok(None),
                    result => result.map(Some),
                },
                None => Ok(None),
            }
        };
        // Checking a known login can wait for the master. Concurrent requests with it must not use
        // up the guesses meanwhile.
        self.begin_guess(name, from)?();
        if let Some(caller) = find_cached().await? {
            return Ok(caller);
        }
        let refund_guess = self.begin_guess(name, from)?;
        // The guess stays counted if the client disconnects, because the delay has told it that the
        // credentials are not cached. Concurrent requests with the same credentials count once.
        let pending_guard =
            self.pending.lock().insert(key).then(|| PendingGuard(&self.pending, key));
        let counted = match pending_guard {
            Some(_) => Some(refund_guess),
            None => {
                refund_guess();
                None
            }
        };
        let stored = lookup.await?;
        let permits = if name.starts_with(':') {
            &self.token_verifications
        } else {
            &self.password_verifications
        };
        let permit = Arc::clone(permits).acquire_owned().await.map_err(ApiError::internal)?;
        if let Some(caller) = find_cached().await? {
            if let Some(refund_guess) = counted {
                refund_guess();
            }
            return Ok(caller);
        }
        let refund_guess = match counted {
            Some(refund_guess) => refund_guess,
            None => self.begin_guess(name, from)?,
        };
        let caller = check(stored, permit).await?;
        refund_guess();
        {
            let mut verified = self.verified.lock();
            if verified.len() >= VERIFIED_LOGINS_MAX {
                verified.clear();
            }
            verified.insert(key, caller.clone());
        }
        self.validate(&caller, Freshness::Current).await
    }

    /// The result is not a login if its credential is [`Credential::AwaitingCode`].
    async fn verify_password(
        &self,
        name: &str,
        candidate: &str,
        from: IpAddr,
    ) -> ApiResult<Caller> {
        if name.contains(':') {
            return Err(wrong_login());
        }
        let check = async |stored: Option<(Password, Credential)>, permit: OwnedSemaphorePermit| {
            let (password, credential) = stored.unzip();
            let user = name.to_owned();
            let attempt = candidate.to_owned();
            // Hashing cannot be canceled, so it keeps its permit even if the client disconnects.
            let compare = move || {
                // The response time must not reveal whether the name exists.
                if !matches!(password, Some(Password::Argon2(_))) {
                    std::hint::black_box(hash_password(&attempt));
                }
                (password.is_some_and(|password| password.verify(&user, &attempt)), permit)
            };
            let is_correct =
                tokio::task::spawn_blocking(compare).await.is_ok_and(|result| result.0);
            let credential = credential.filter(|_| is_correct).ok_or_else(wrong_login)?;
            Ok(Caller::new(name.to_owned(), credential))
        };
        self.verify(name, candidate, from, self.find_password(name), check).await
    }

    async fn authenticate_token(&self, token: &str, from: IpAddr) -> ApiResult<Caller> {
        // Its secret cannot be guessed, so failures need no limit.
        if token.starts_with(TOKEN_PREFIX) {
            let hash = Token::hash_secret(token);
            let accounts = self.accounts.get(Freshness::Current).await?;
            let token = accounts.tokens.iter().find(|token| token.secret_hash == hash);
            let token = token.ok_or_else(invalid_token)?;
            let caller = Caller::new(token.user.to_string(), Credential::Token(token.id));
            return self.revalidate(&caller).await;
        }
        let oidc = self.oidc.as_ref().ok_or_else(invalid_token)?;
        let check = async |(), _permit| Ok(Self::caller_from_grant(oidc.accept(token).await?));
        // `verify_password` rejects names with a colon, so a password is never mistaken for a
        // token.
        self.verify(&format!(":{token}"), "", from, async { Ok(()) }, check).await
    }

    /// Authenticates a user who returns from the OIDC provider with an authorization code.
    pub(crate) async fn authenticate_code(
        &self,
        grant: impl Future<Output = ApiResult<Grant>>,
        from: IpAddr,
    ) -> ApiResult<Caller> {
        let refund_guess = self.begin_guess(":code", from)?;
        let caller = Self::caller_from_grant(grant.await?);
        let caller = self.validate(&caller, Freshness::Current).await?;
        refund_guess();
        Ok(caller)
    }

    fn caller_from_grant(grant: Grant) -> Caller {
        Caller::new(format!("oidc:{}", grant.user), Credential::Provider(Arc::new(grant)))
    }

    /// Runs the slow hash of a new password, within the limit for the checks of passwords.
    pub(crate) async fn run_hash<T: Send + 'static>(
        &self,
        hash: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        let permit = Arc::clone(&self.password_verifications).acquire_owned().await;
        let hashing = tokio::task::spawn_blocking(move || (hash(), permit));
        Ok(hashing.await.map_err(ApiError::internal)?.0)
    }

    /// Starts a session and returns the value of the `Set-Cookie` header.
    pub(crate) fn open_session(&self, caller: &Caller) -> String {
        let token = crate::random_secret();
        let now = Instant::now();
        let key = sha256(&[token.as_bytes()]);
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, (expiry, _)| *expiry > now);
        let user_sessions = || sessions.iter().filter(|(_, (_, owner))| owner.name == caller.name);
        let oldest = user_sessions().min_by_key(|(_, (expiry, _))| *expiry).map(|(key, _)| *key);
        if let Some(oldest) = oldest.filter(|_| user_sessions().count() >= SESSIONS_MAX) {
            sessions.remove(&oldest);
        }
        sessions
            .insert(key, (now + SESSION_LIFETIME, Caller { session: Some(key), ..caller.clone() }));
        cookies::SESSION.set(&token)
    }

    /// Ends the request's session and returns the `Set-Cookie` value that deletes the cookie.
    pub(crate) fn close_session(&self, headers: &HeaderMap) -> String {
        if let Some(token) = cookies::SESSION.read(headers) {
            self.sessions.lock().remove(&sha256(&[token.as_bytes()]));
        }
        cookies::SESSION.remove()
    }

    /// Returns the user name of a failed login if that user exists. Any other text could be a
    /// password that was typed into the wrong field.
    pub(crate) fn find_attempted_user(
        &self,
        headers: &HeaderMap,
        in_body: Option<&str>,
    ) -> Option<String> {
        let name =
            in_body.map(str::to_owned).or(parse_basic_credentials(headers).map(|(name, _)| name));
        name.filter(|name| self.is_in_file(name) || self.accounts.has_user(name))
    }

    /// Returns whether a denied request may be logged. One address must not be able to push other
    /// entries out of the audit log.
    pub(crate) fn count_denial(&self, from: IpAddr) -> bool {
        self.denials.take(&rate_limit_address(from))
    }

    /// Counts a change or a read-only job against the user's rate limit.
    pub(crate) fn count_change(&self, caller: &Caller) -> ApiResult<()> {
        if self.change_throttle(caller).take(&caller.name) {
            Ok(())
        } else {
            Err(ApiError::too_many_requests("too many changes in a short time; slow down"))
        }
    }

    /// Takes back the count for a check whose change is counted too.
    pub(crate) fn refund_change(&self, caller: &Caller) {
        self.change_throttle(caller).refund(&caller.name);
    }

    fn change_throttle(&self, caller: &Caller) -> &Throttle<String> {
        if caller.rights.has(Right::Write) { &self.writer_changes } else { &self.other_changes }
    }

    fn with_permits<T>(&self, caller: &Caller, pick: impl FnOnce(&UserPermits) -> T) -> T {
        // The master allows 128 concurrent queries per client, and no user may use them all.
        let is_trusted = caller.rights.has(Right::Read);
        let (n_requests, n_streams) = if is_trusted { (16, 4_096) } else { (4, 64) };
        let new = || UserPermits {
            requests: Arc::new(Semaphore::new(n_requests)),
            streams: Arc::new(Semaphore::new(n_streams)),
        };
        pick(self.permits.lock().entry((caller.name.clone(), is_trusted)).or_insert_with(new))
    }

    /// Waits until the user is below the limit of concurrent requests.
    pub(crate) async fn acquire_request_permit(
        &self,
        caller: &Caller,
    ) -> ApiResult<OwnedSemaphorePermit> {
        let semaphore = self.with_permits(caller, |permits| Arc::clone(&permits.requests));
        semaphore.acquire_owned().await.map_err(ApiError::internal)
    }

    /// Takes a permit for an event stream, a console or a long-polling request.
    pub(crate) fn acquire_stream_permit(&self, caller: &Caller) -> ApiResult<OwnedSemaphorePermit> {
        let permit =
            self.with_permits(caller, |permits| Arc::clone(&permits.streams)).try_acquire_owned();
        permit.map_err(|_| ApiError::too_many_requests("this user has too many open streams"))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use gantry_wire::{AskError, Envelope};

    use super::*;

    struct NoMaster;

    impl gantry_client::Transport for NoMaster {
        fn ask(
            &self,
            _: Envelope,
            _: gantry_wire::Access,
        ) -> BoxFuture<'static, Result<bytes::Bytes, AskError>> {
            std::future::pending().boxed()
        }

        fn describe(&self) -> String {
            "no master".to_owned()
        }

        fn close(&self, _: Duration) -> BoxFuture<'static, ()> {
            async {}.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_that_waits_for_the_master_does_not_block_others() {
        let client = Client::with_transport(Arc::new(NoMaster));
        let access = Access::from_parts(
            client,
            Outage::default(),
            WatchedFile::new("absent".into()),
            None,
            false,
        );
        let mut login = Box::pin(access.verify_password("ann", "any", [192, 0, 2, 1].into()));
        assert!(login.as_mut().now_or_never().is_none());
        assert_eq!(access.password_verifications.available_permits(), CONCURRENT_VERIFICATIONS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn guess_counts_even_if_client_disconnects_before_verification() {
        let client = Client::with_transport(Arc::new(NoMaster));
        let access = Access::from_parts(
            client,
            Outage::default(),
            WatchedFile::new("absent".into()),
            None,
            false,
        );
        let _busy =
            access.password_verifications.acquire_many(CONCURRENT_VERIFICATIONS_MAX as u32).await;
        let guess = |n: u8| {
            let password = n.to_string();
            let from = IpAddr::from([192, 0, 2, 1]);
            let result = access.verify_password("ann", &password, from).now_or_never();
            result.and_then(Result::err).map(|error| error.code)
        };
        assert_eq!(Vec::from_iter((0..10).map(guess)), [None; 10]);
        assert_eq!(guess(10), Some("too_many_requests"));
    }
}
