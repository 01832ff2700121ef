//! Login through OpenID Connect: the code flow with PKCE for browsers, and bearer tokens.
//!
//! The gateway asks the provider whether a token is valid, so a revocation takes effect within
//! [`CONFIRMATION_TTL`]. Signatures are not checked: ID tokens are accepted only from the
//! provider's token endpoint over TLS, which OpenID Connect Core 3.1.3.7 allows as an alternative.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use gantry_http::reqwest::header::{AUTHORIZATION, CONTENT_TYPE};
use gantry_http::reqwest::{Client, RequestBuilder};
use gantry_http::{RequestError, read_body};
use gantry_wire::ErrorChain;
use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use crate::GatewayError;
use crate::response::{ApiError, ApiResult};

/// How long a confirmation by the provider is cached. A lower value causes more requests; a higher
/// value delays revocations.
const CONFIRMATION_TTL: Duration = Duration::from_secs(10);

/// Size limit for the provider's responses. A user with a thousand groups needs 50 KiB.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

const FORM: &str = "application/x-www-form-urlencoded";

/// The gateway's registration at an OIDC provider. The client secret is in the file `oidc-secret`.
#[derive(Clone, Debug)]
pub struct OidcOptions {
    /// The issuer URL, exactly as it appears in the provider's discovery document.
    pub issuer: String,
    /// The gateway's client ID at the provider.
    pub client_id: String,
    /// The gateway's URL for browsers. The redirect URI is this URL plus `/3/oidc/callback`.
    pub public_url: String,
    /// The scopes to request, separated by spaces.
    pub scopes: String,
    /// The claim that holds the name for the users file. Groups come from the `groups` claim.
    pub user_claim: String,
}

pub(crate) struct Oidc {
    options: OidcOptions,
    /// The `Authorization` header that authenticates the gateway to the provider.
    authorization: String,
    client: Client,
    discovery_document: OnceCell<Value>,
}

/// The identity and tokens that the provider has issued for one login.
pub(crate) struct Grant {
    pub(super) user: String,
    subject: String,
    state: Mutex<Tokens>,
}

struct Tokens {
    access: String,
    refresh: Option<String>,
    confirmed_until: Instant,
    /// The user name followed by each `@group`. Empty once the provider has rejected the token.
    names: Vec<String>,
}

/// Why the provider has neither accepted nor rejected a request.
#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the response is not JSON")]
    Json(#[from] serde_json::Error),
}

/// Returns the provider's answer, or `None` if it rejects the request.
async fn send_request(request: RequestBuilder) -> Result<Option<Value>, ProviderError> {
    let response = request.send().await.map_err(RequestError::from)?;
    let status = response.status();
    let body = read_body(response, RESPONSE_BYTES_MAX).await?;
    match status.as_u16() {
        200 => Ok(Some(serde_json::from_slice(&body)?)),
        400 | 401 | 403 => Ok(None),
        _ => Err(RequestError::Status(status).into()),
    }
}

/// Whether the URL uses HTTPS or is local. Otherwise an attacker could impersonate the server.
pub(crate) fn is_secure(url: &str) -> bool {
    let Ok(url) = url.parse::<hyper::Uri>() else { return false };
    let is_local = matches!(url.host(), Some("127.0.0.1" | "localhost" | "[::1]"));
    url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_local)
}

fn encode_form(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

fn invalid_token(reason: &str) -> ApiError {
    ApiError::unauthorized(format!("the token is not accepted: {reason}"))
}

fn audience_contains(audience: &Value, client: &str) -> bool {
    audience == client
        || audience.as_array().is_some_and(|entries| entries.iter().any(|entry| entry == client))
}

/// Returns the subject of an ID token after checking that it was issued for this login.
fn validate_id_token(
    token: &str,
    options: &OidcOptions,
    nonce: &str,
    now_s: u64,
) -> ApiResult<String> {
    let payload = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims: Value =
        payload.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let client = options.client_id.as_str();
    let checks = [
        (claims["iss"] == options.issuer, "it is from another issuer"),
        (audience_contains(&claims["aud"], client), "it is for another client"),
        (claims["azp"].is_null() || claims["azp"] == client, "it is for another client"),
        (claims["exp"].as_f64().is_some_and(|expiry| expiry > now_s as f64), "it has expired"),
        (claims["nonce"] == nonce, "it is for another login"),
    ];
    for (is_valid, reason) in checks {
        if !is_valid {
            return Err(invalid_token(reason));
        }
    }
    claims["sub"].as_str().map(str::to_owned).ok_or_else(|| invalid_token("it names no user"))
}

/// Returns the user name followed by each `@group`.
fn names_from_claims(claims: &Value, user_claim: &str) -> ApiResult<Vec<String>> {
    if user_claim == "email" && claims["email_verified"] != true {
        return Err(invalid_token("the provider has not verified the e-mail address"));
    }
    // A user who could choose the name `@admins` would otherwise have the rights of that group.
    let user =
        claims[user_claim].as_str().filter(|name| !name.is_empty() && !name.starts_with('@'));
    let user =
        user.ok_or_else(|| invalid_token(&format!("it has no usable claim {user_claim:?}")))?;
    let groups = claims["groups"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(std::iter::once(user.to_owned()).chain(groups.map(|group| format!("@{group}"))).collect())
}

impl Oidc {
    pub(super) fn new(options: OidcOptions, directory: &Path) -> Result<Self, GatewayError> {
        for url in [&options.issuer, &options.public_url] {
            if !is_secure(url) {
                return Err(GatewayError::Input(format!("{url:?} must be a URL with https")));
            }
        }
        let path = directory.join("oidc-secret");
        let secret = std::fs::read_to_string(&path).map_err(GatewayError::file(&path))?;
        let [id, secret] = [&options.client_id, secret.trim()]
            .map(|text| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
        let authorization = format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")));
        Ok(Self {
            options,
            authorization,
            client: crate::outbound::build_client().map_err(GatewayError::HttpClient)?,
            discovery_document: OnceCell::new(),
        })
    }

    /// Sends a GET, or a POST if there is a form. Returns `None` if the provider rejects it.
    async fn request(
        &self,
        url: &str,
        authorization: &str,
        form: Option<String>,
    ) -> ApiResult<Option<Value>> {
        let mut request = match form {
            Some(form) => self.client.post(url).header(CONTENT_TYPE, FORM).body(form),
            None => self.client.get(url),
        };
        if !authorization.is_empty() {
            request = request.header(AUTHORIZATION, authorization);
        }
        send_request(request).await.map_err(|error| {
            tracing::warn!(url, error = %ErrorChain(&error), "the OIDC provider does not answer");
            ApiError::unavailable("the OIDC provider does not answer")
        })
    }

    async fn discover_endpoint(&self, name: &str) -> ApiResult<&str> {
        let issuer = &self.options.issuer;
        let discover = || async {
            let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
            let document = self
                .request(&url, "", None)
                .await?
                .filter(|document| document["issuer"] == *issuer);
            document.ok_or_else(|| ApiError::unavailable("the OIDC provider has another issuer"))
        };
        let url = self.discovery_document.get_or_try_init(discover).await?[name].as_str();
        let missing =
            || ApiError::unavailable(format!("the OIDC provider has no {name} with https"));
        url.filter(|url| is_secure(url)).ok_or_else(missing)
    }

    async fn post(&self, endpoint: &str, form: &[(&str, &str)]) -> ApiResult<Option<Value>> {
        self.request(
            self.discover_endpoint(endpoint).await?,
            &self.authorization,
            Some(encode_form(form)),
        )
        .await
    }

    fn redirect_uri(&self) -> String {
        format!("{}/3/oidc/callback", self.options.public_url.trim_end_matches('/'))
    }

    /// Returns the provider's login URL. `state`, `nonce` and the PKCE verifier derive from
    /// `secret`, which only the browser holds, so the gateway stores nothing for unfinished logins.
    pub(crate) async fn login_url(&self, secret: &str) -> ApiResult<String> {
        let challenge = ring::digest::digest(&ring::digest::SHA256, secret.as_bytes());
        let query = encode_form(&[
            ("response_type", "code"),
            ("client_id", &self.options.client_id),
            ("redirect_uri", &self.redirect_uri()),
            ("scope", &self.options.scopes),
            ("state", &derive_token(secret, "state")),
            ("nonce", &derive_token(secret, "nonce")),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(challenge)),
            ("code_challenge_method", "S256"),
        ]);
        let url = self.discover_endpoint("authorization_endpoint").await?;
        Ok(format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' }))
    }

    /// Exchanges the browser's authorization code for tokens.
    pub(crate) async fn redeem(&self, secret: &str, state: &str, code: &str) -> ApiResult<Grant> {
        if secret.is_empty() || state != derive_token(secret, "state") {
            return Err(ApiError::unauthorized("this browser has not started that login"));
        }
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri()),
            ("code_verifier", secret),
        ];
        let tokens = self.post("token_endpoint", &form).await?;
        let tokens = tokens.ok_or_else(|| invalid_token("the provider has refused the code"))?;
        let text = |name| tokens[name].as_str().map(str::to_owned);
        let nonce = derive_token(secret, "nonce");
        let now_s = crate::now().seconds();
        let subject =
            validate_id_token(&text("id_token").unwrap_or_default(), &self.options, &nonce, now_s)?;
        self.build_grant(subject, text("access_token").unwrap_or_default(), text("refresh_token"))
            .await
    }

    /// Accepts a bearer token whose client or audience is the gateway.
    pub(super) async fn accept(&self, token: &str) -> ApiResult<Grant> {
        let info = self.post("introspection_endpoint", &[("token", token)]).await?;
        let info = info.filter(|info| info["active"] == true);
        let info =
            info.ok_or_else(|| invalid_token("it has expired, was revoked, or is unknown"))?;
        let client = self.options.client_id.as_str();
        if info["client_id"] != client && !audience_contains(&info["aud"], client) {
            return Err(invalid_token("it is for another client"));
        }
        let subject = info["sub"].as_str().ok_or_else(|| invalid_token("it names no user"))?;
        self.build_grant(subject.to_owned(), token.to_owned(), None).await
    }

    async fn build_grant(
        &self,
        subject: String,
        access: String,
        refresh: Option<String>,
    ) -> ApiResult<Grant> {
        let names = self.fetch_names(&access, &subject).await?;
        let user = names
            .first()
            .ok_or_else(|| invalid_token("the provider does not name its user"))?
            .clone();
        let confirmed_until = Instant::now() + CONFIRMATION_TTL;
        Ok(Grant {
            user,
            subject,
            state: Mutex::new(Tokens { access, refresh, confirmed_until, names }),
        })
    }

    /// Fetches the user name and groups. Returns an empty list if the provider rejects the token.
    async fn fetch_names(&self, token: &str, subject: &str) -> ApiResult<Vec<String>> {
        let url = self.discover_endpoint("userinfo_endpoint").await?;
        let authorization = format!("Bearer {token}");
        match self
            .request(url, &authorization, None)
            .await?
            .filter(|claims| claims["sub"] == subject)
        {
            Some(claims) => names_from_claims(&claims, &self.options.user_claim),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the user name and each `@group`, and asks the provider again if they are stale.
    pub(super) async fn current_names(&self, grant: &Grant) -> ApiResult<Vec<String>> {
        let mut tokens = grant.state.lock().await;
        if Instant::now() >= tokens.confirmed_until && !tokens.names.is_empty() {
            let mut names = self.fetch_names(&tokens.access, &grant.subject).await?;
            if let Some(refresh) = tokens.refresh.as_deref().filter(|_| names.is_empty()) {
                let form = [("grant_type", "refresh_token"), ("refresh_token", refresh)];
                let refreshed = self.post("token_endpoint", &form).await?.unwrap_or_default();
                if let Some(access) = refreshed["access_token"].as_str() {
                    let refresh = refreshed["refresh_token"].as_str().unwrap_or(refresh).to_owned();
                    tokens.access = access.to_owned();
                    tokens.refresh = Some(refresh);
                    names = self.fetch_names(access, &grant.subject).await?;
                }
            }
            tokens.names = names;
            tokens.confirmed_until = Instant::now() + CONFIRMATION_TTL;
        }
        if tokens.names.first() == Some(&grant.user) {
            Ok(tokens.names.clone())
        } else {
            Err(invalid_token("it has expired or was revoked"))
        }
    }
}

fn derive_token(secret: &str, purpose: &str) -> String {
    gantry_wire::hex(&crate::sha256(&[secret.as_bytes(), purpose.as_bytes()]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn id_token_is_valid_only_for_its_own_login() {
        let options = OidcOptions {
            issuer: "https://id".to_owned(),
            client_id: "us".to_owned(),
            public_url: String::new(),
            scopes: String::new(),
            user_claim: String::new(),
        };
        let subject_with = |key: &str, value: Value| {
            let mut claims =
                json!({ "iss": "https://id", "aud": "us", "exp": 101, "nonce": "n", "sub": "ann" });
            claims[key] = value;
            let token = format!("e30.{}.", URL_SAFE_NO_PAD.encode(claims.to_string()));
            validate_id_token(&token, &options, "n", 100).ok()
        };
        assert_eq!(subject_with("aud", json!(["them", "us"])).as_deref(), Some("ann"));
        for (key, value) in [
            ("iss", json!("https://id/")),
            ("aud", json!("them")),
            ("azp", json!("them")),
            ("exp", json!(100)),
            ("exp", json!("101")),
            ("nonce", Value::Null),
        ] {
            assert_eq!(subject_with(key, value), None, "{key}");
        }
    }

    #[test]
    fn rejects_group_like_name_and_unverified_email() {
        assert!(names_from_claims(&json!({ "sub": "@admins" }), "sub").is_err());
        assert!(names_from_claims(&json!({ "email": "boss@example.org" }), "email").is_err());
        let claims = json!({ "sub": "ann", "groups": ["ops"] });
        assert_eq!(names_from_claims(&claims, "sub"), Ok(vec!["ann".into(), "@ops".into()]));
    }

    #[test]
    fn plain_http_is_allowed_only_for_localhost() {
        assert!(is_secure("https://id.example") && is_secure("http://127.0.0.1:9/a"));
        assert!(
            !is_secure("http://localhost.example") && !is_secure("http://localhost@id.example")
        );
    }
}
