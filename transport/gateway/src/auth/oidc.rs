//! Login through OpenID Connect: the code flow with PKCE for browsers, and bearer tokens.
//!
//! The gateway asks the provider whether a token is valid, so a revocation takes effect within
//! [`CONFIRMATION_TTL`].

mod provider;

use std::path::Path;
use std::time::Duration;

use gantry_wire::ErrorChain;
use openidconnect::core::{CoreAuthenticationFlow, CoreIdToken, CoreIdTokenVerifier};
use openidconnect::{
    AccessToken, AuthorizationCode, ClientId, ClientSecret, CsrfToken, IssuerUrl, Nonce,
    OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken,
    Scope, SubjectIdentifier, TokenIntrospectionResponse as _, TokenResponse as _,
};
use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use self::provider::{
    Client, Metadata, Transport, TransportError, provider_failure, unless_rejected,
};
use crate::GatewayError;
use crate::response::{ApiError, ApiResult};

/// How long a confirmation by the provider is cached. A lower value causes more requests; a higher
/// value delays revocations.
const CONFIRMATION_TTL: Duration = Duration::from_secs(10);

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
    /// The claim that holds the name for the users file.
    pub user_claim: String,
    /// The claim that lists the user's groups.
    pub groups_claim: String,
}

pub(crate) struct Oidc {
    options: OidcOptions,
    issuer: IssuerUrl,
    redirect_url: RedirectUrl,
    secret: ClientSecret,
    transport: Transport,
    metadata: OnceCell<Metadata>,
}

/// The identity and tokens that the provider has issued for one login.
pub(crate) struct Grant {
    pub(super) user: String,
    subject: SubjectIdentifier,
    state: Mutex<Tokens>,
}

struct Tokens {
    access: AccessToken,
    refresh: Option<RefreshToken>,
    confirmed_until: Instant,
    /// The user name followed by each `@group`. Empty once the provider has rejected the token.
    names: Vec<String>,
}

/// Whether the URL uses HTTPS or is local. Otherwise an attacker could impersonate the server.
pub(crate) fn is_secure(url: &str) -> bool {
    let Ok(url) = url.parse::<hyper::Uri>() else { return false };
    let is_local = matches!(url.host(), Some("127.0.0.1" | "localhost" | "[::1]"));
    url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_local)
}

fn invalid_token(reason: &str) -> ApiError {
    ApiError::unauthorized(format!("the token is not accepted: {reason}"))
}

/// Returns the subject of an ID token after checking that it was issued for this login.
fn validate_id_token(
    token: &CoreIdToken,
    verifier: CoreIdTokenVerifier<'_>,
    client_id: &str,
    nonce: &Nonce,
) -> ApiResult<SubjectIdentifier> {
    // Some providers add audiences of their own. `azp` then says whom the token is for.
    let verifier = verifier.set_other_audience_verifier_fn(|_| true);
    let claims = token
        .claims(&verifier, nonce)
        .map_err(|error| invalid_token(&ErrorChain(&error).to_string()))?;
    if claims.authorized_party().is_some_and(|party| party.as_str() != client_id) {
        return Err(invalid_token("it is for another client"));
    }
    Ok(claims.subject().clone())
}

/// Returns the user name followed by each `@group`.
fn names_from_claims(
    claims: &Value,
    user_claim: &str,
    groups_claim: &str,
) -> ApiResult<Vec<String>> {
    if user_claim == "email" && claims["email_verified"] != true {
        return Err(invalid_token("the provider has not verified the e-mail address"));
    }
    // A user who could choose the name `@admins` would otherwise have the rights of that group.
    let user =
        claims[user_claim].as_str().filter(|name| !name.is_empty() && !name.starts_with('@'));
    let user =
        user.ok_or_else(|| invalid_token(&format!("it has no usable claim {user_claim:?}")))?;
    let groups = claims[groups_claim].as_array().into_iter().flatten().filter_map(Value::as_str);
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
        let invalid =
            |url: &str, error| GatewayError::Input(format!("{url:?} is not a URL: {error}"));
        let callback = format!("{}/3/oidc/callback", options.public_url.trim_end_matches('/'));
        Ok(Self {
            issuer: IssuerUrl::new(options.issuer.clone())
                .map_err(|error| invalid(&options.issuer, error))?,
            redirect_url: RedirectUrl::new(callback)
                .map_err(|error| invalid(&options.public_url, error))?,
            secret: ClientSecret::new(secret.trim().to_owned()),
            transport: Transport(
                crate::outbound::build_client().map_err(GatewayError::HttpClient)?,
            ),
            metadata: OnceCell::new(),
            options,
        })
    }

    async fn discover(&self) -> ApiResult<Metadata> {
        Metadata::discover_async(self.issuer.clone(), &self.transport)
            .await
            .map_err(provider_failure)
    }

    async fn cached_metadata(&self) -> ApiResult<&Metadata> {
        self.metadata.get_or_try_init(|| self.discover()).await
    }

    fn client_for(&self, metadata: Metadata) -> Client {
        let id = ClientId::new(self.options.client_id.clone());
        Client::from_provider_metadata(metadata, id, Some(self.secret.clone()))
            .set_redirect_uri(self.redirect_url.clone())
    }

    async fn client(&self) -> ApiResult<Client> {
        Ok(self.client_for(self.cached_metadata().await?.clone()))
    }

    /// Returns the provider's login URL. `state`, `nonce` and the PKCE verifier derive from
    /// `secret`, which only the browser holds, so the gateway stores nothing for unfinished logins.
    pub(crate) async fn login_url(&self, secret: &str) -> ApiResult<String> {
        let client = self.client().await?;
        if !is_secure(client.auth_uri()) {
            return Err(provider_failure(TransportError::Insecure(client.auth_uri().to_string())));
        }
        let state = CsrfToken::new(derive_token(secret, "state"));
        let nonce = Nonce::new(derive_token(secret, "nonce"));
        let verifier = PkceCodeVerifier::new(secret.to_owned());
        // The library adds this scope itself.
        let scopes = self.options.scopes.split_whitespace().filter(|scope| *scope != "openid");
        let (url, ..) = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, || state, || nonce)
            .add_scopes(scopes.map(|scope| Scope::new(scope.to_owned())))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();
        Ok(url.into())
    }

    /// Exchanges the browser's authorization code for tokens.
    pub(crate) async fn redeem(&self, secret: &str, state: &str, code: &str) -> ApiResult<Grant> {
        if secret.is_empty() || state != derive_token(secret, "state") {
            return Err(ApiError::unauthorized("this browser has not started that login"));
        }
        let client = self.client().await?;
        let request = client
            .exchange_code(AuthorizationCode::new(code.to_owned()))
            .map_err(provider_failure)?
            .set_pkce_verifier(PkceCodeVerifier::new(secret.to_owned()));
        let tokens = unless_rejected(request.request_async(&self.transport).await)?;
        let tokens = tokens.ok_or_else(|| invalid_token("the provider has refused the code"))?;
        let id_token = tokens.id_token().ok_or_else(|| invalid_token("it has no ID token"))?;
        // The provider may have rotated its keys. Logins are rare, so each one fetches them.
        let client = self.client_for(self.discover().await?);
        let nonce = Nonce::new(derive_token(secret, "nonce"));
        let subject = validate_id_token(
            id_token,
            client.id_token_verifier(),
            &self.options.client_id,
            &nonce,
        )?;
        self.build_grant(subject, tokens.access_token().clone(), tokens.refresh_token().cloned())
            .await
    }

    /// Accepts a bearer token whose client or audience is the gateway.
    pub(super) async fn accept(&self, token: &str) -> ApiResult<Grant> {
        let Some(url) = &self.cached_metadata().await?.additional_metadata().introspection_endpoint
        else {
            return Err(ApiError::unavailable("the OIDC provider has no introspection_endpoint"));
        };
        let client = self.client().await?.set_introspection_url(url.clone());
        let token = AccessToken::new(token.to_owned());
        let info = unless_rejected(client.introspect(&token).request_async(&self.transport).await)?
            .filter(|info| info.active())
            .ok_or_else(|| invalid_token("it has expired, was revoked, or is unknown"))?;
        let is_audience = info.aud().is_some_and(|all| all.contains(&self.options.client_id));
        if info.client_id() != Some(client.client_id()) && !is_audience {
            return Err(invalid_token("it is for another client"));
        }
        let subject = info.sub().ok_or_else(|| invalid_token("it names no user"))?;
        self.build_grant(SubjectIdentifier::new(subject.to_owned()), token, None).await
    }

    async fn build_grant(
        &self,
        subject: SubjectIdentifier,
        access: AccessToken,
        refresh: Option<RefreshToken>,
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
    async fn fetch_names(
        &self,
        token: &AccessToken,
        subject: &SubjectIdentifier,
    ) -> ApiResult<Vec<String>> {
        let Some(url) = self.cached_metadata().await?.userinfo_endpoint() else {
            return Err(ApiError::unavailable("the OIDC provider has no userinfo_endpoint"));
        };
        let claims = self.transport.fetch_claims(url, token).await.map_err(provider_failure)?;
        match claims.filter(|claims| claims["sub"] == subject.as_str()) {
            Some(claims) => {
                names_from_claims(&claims, &self.options.user_claim, &self.options.groups_claim)
            }
            None => Ok(Vec::new()),
        }
    }

    /// Replaces the access token. Returns whether the provider has issued a new one.
    async fn refresh(&self, tokens: &mut Tokens) -> ApiResult<bool> {
        let Some(refresh) = &tokens.refresh else { return Ok(false) };
        let client = self.client().await?;
        let request = client.exchange_refresh_token(refresh).map_err(provider_failure)?;
        let Some(issued) = unless_rejected(request.request_async(&self.transport).await)? else {
            return Ok(false);
        };
        tokens.access = issued.access_token().clone();
        if let Some(rotated) = issued.refresh_token() {
            tokens.refresh = Some(rotated.clone());
        }
        Ok(true)
    }

    /// Returns the user name and each `@group`, and asks the provider again if they are stale.
    pub(super) async fn current_names(&self, grant: &Grant) -> ApiResult<Vec<String>> {
        let mut tokens = grant.state.lock().await;
        if Instant::now() >= tokens.confirmed_until && !tokens.names.is_empty() {
            let mut names = self.fetch_names(&tokens.access, &grant.subject).await?;
            if names.is_empty() && self.refresh(&mut tokens).await? {
                names = self.fetch_names(&tokens.access, &grant.subject).await?;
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
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use openidconnect::core::{CoreJsonWebKeySet, CoreJwsSigningAlgorithm};
    use ring::hmac;
    use serde_json::json;

    use super::*;

    const SECRET: &str = "a client secret that is long enough for HS256";

    /// Whether a token that is signed with `key` is accepted after one claim was changed.
    fn is_accepted(key: &str, claim: &str, value: Value) -> bool {
        let mut claims = json!({
            "iss": "https://id", "aud": "us", "sub": "ann", "nonce": "n", "iat": 1, "exp": u32::MAX,
        });
        claims[claim] = value;
        let parts = [json!({ "alg": "HS256" }), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes());
        let token =
            format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)).parse().expect("a JWT");
        let verifier = CoreIdTokenVerifier::new_confidential_client(
            ClientId::new("us".into()),
            ClientSecret::new(SECRET.into()),
            IssuerUrl::new("https://id".into()).expect("a URL"),
            CoreJsonWebKeySet::default(),
        )
        .set_allowed_algs([CoreJwsSigningAlgorithm::HmacSha256]);
        validate_id_token(&token, verifier, "us", &Nonce::new("n".into())).is_ok()
    }

    #[test]
    fn id_token_is_valid_only_for_its_own_login() {
        assert!(is_accepted(SECRET, "aud", json!(["other", "us"])));
        for claim in ["iss", "aud", "azp", "nonce"] {
            assert!(!is_accepted(SECRET, claim, json!("https://other")), "{claim}");
        }
        assert!(!is_accepted(SECRET, "exp", json!(2)));
    }

    #[test]
    fn id_token_needs_the_signature_of_the_provider() {
        assert!(!is_accepted("another key", "sub", json!("ann")));
    }

    #[test]
    fn rejects_group_like_name_and_unverified_email() {
        assert!(names_from_claims(&json!({ "sub": "@admins" }), "sub", "roles").is_err());
        assert!(
            names_from_claims(&json!({ "email": "boss@example.org" }), "email", "roles").is_err()
        );
        let claims = json!({ "sub": "ann", "roles": ["ops"], "groups": ["admins"] });
        assert_eq!(
            names_from_claims(&claims, "sub", "roles"),
            Ok(vec!["ann".into(), "@ops".into()])
        );
    }

    #[test]
    fn plain_http_is_allowed_only_for_localhost() {
        assert!(is_secure("https://id.example") && is_secure("http://127.0.0.1:9/a"));
        assert!(
            !is_secure("http://localhost.example") && !is_secure("http://localhost@id.example")
        );
    }
}
