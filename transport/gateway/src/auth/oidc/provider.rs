//! The requests to an OpenID provider.

use std::error::Error;

use futures_util::future::BoxFuture;
use gantry_http::{RequestError, read_body, reqwest};
use gantry_wire::ErrorChain;
use hyper::StatusCode;
use openidconnect::core::{self, CoreClient};
use openidconnect::{
    AccessToken, AdditionalProviderMetadata, AsyncHttpClient, EndpointMaybeSet, EndpointNotSet,
    EndpointSet, ErrorResponse, HttpRequest, HttpResponse, IntrospectionUrl, ProviderMetadata,
    RequestTokenError, UserInfoUrl,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::is_secure;
use crate::response::{ApiError, ApiResult};

/// Size limit for the provider's responses. A user with a thousand groups needs 50 KiB.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// The statuses with which a provider rejects a token. Any other failure says nothing about it.
const REJECTIONS: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];

/// Fields that we do not use. The library refuses a whole response if one of them has another type
/// than the standard says, such as a number in quotes.
const UNUSED_TOKEN_FIELDS: [&str; 5] = ["exp", "expires_in", "iat", "nbf", "scope"];

/// The part of the discovery document that RFC 8414 adds to OpenID Connect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OauthMetadata {
    pub(super) introspection_endpoint: Option<IntrospectionUrl>,
}

impl AdditionalProviderMetadata for OauthMetadata {}

/// The discovery document, with the provider's keys.
pub(super) type Metadata = ProviderMetadata<
    OauthMetadata,
    core::CoreAuthDisplay,
    core::CoreClientAuthMethod,
    core::CoreClaimName,
    core::CoreClaimType,
    core::CoreGrantType,
    core::CoreJweContentEncryptionAlgorithm,
    core::CoreJweKeyManagementAlgorithm,
    core::CoreJsonWebKey,
    core::CoreResponseMode,
    core::CoreResponseType,
    core::CoreSubjectIdentifierType,
>;

/// A client with the endpoints of a discovery document.
pub(super) type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

#[derive(Debug, thiserror::Error)]
pub(super) enum TransportError {
    #[error("its endpoint {0} does not use https")]
    Insecure(String),
    #[error("it has refused the request with {0}")]
    Rejected(StatusCode),
    // Without a source, which could quote a token.
    #[error("its response is not a JSON object")]
    NotAnObject,
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Sends the library's requests with our limits and our trust policy.
pub(super) struct Transport(pub(super) reqwest::Client);

impl Transport {
    /// Returns the claims of a token's user, or `None` if the token is rejected. They stay untyped,
    /// because the operator chooses which of them count.
    pub(super) async fn fetch_claims(
        &self,
        url: &UserInfoUrl,
        token: &AccessToken,
    ) -> Result<Option<Value>, TransportError> {
        let request = self.0.get(url.as_str()).bearer_auth(token.secret()).build();
        match self.send(request.map_err(RequestError::from)?).await {
            Ok(claims) => Ok(Some(claims.into())),
            Err(TransportError::Rejected(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, request: reqwest::Request) -> Result<Map<String, Value>, TransportError> {
        if !is_secure(request.url().as_str()) {
            return Err(TransportError::Insecure(request.url().to_string()));
        }
        let response = self.0.execute(request).await.map_err(RequestError::from)?;
        match response.status() {
            StatusCode::OK => {}
            status if REJECTIONS.contains(&status) => return Err(TransportError::Rejected(status)),
            status => return Err(RequestError::Status(status).into()),
        }
        let body = read_body(response, RESPONSE_BYTES_MAX).await?;
        serde_json::from_slice(&body).map_err(|_| TransportError::NotAnObject)
    }
}

impl<'c> AsyncHttpClient<'c> for Transport {
    type Error = TransportError;
    type Future = BoxFuture<'c, Result<HttpResponse, TransportError>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let mut fields = self.send(request.try_into().map_err(RequestError::from)?).await?;
            fields.retain(|name, _| !UNUSED_TOKEN_FIELDS.contains(&name.as_str()));
            Ok(HttpResponse::new(Value::from(fields).to_string().into_bytes()))
        })
    }
}

/// Only the log gets the reason, because the client has not logged in.
pub(super) fn provider_failure(error: impl Error + 'static) -> ApiError {
    tracing::warn!(error = %ErrorChain(&error), "the OIDC provider cannot be used");
    ApiError::unavailable("the OIDC provider cannot be used; the gateway's log says why")
}

/// Returns `None` if the provider has rejected the request.
pub(super) fn unless_rejected<T, R: ErrorResponse + 'static>(
    outcome: Result<T, RequestTokenError<TransportError, R>>,
) -> ApiResult<Option<T>> {
    match outcome {
        Ok(response) => Ok(Some(response)),
        Err(RequestTokenError::Request(TransportError::Rejected(_))) => Ok(None),
        Err(error) => Err(provider_failure(error)),
    }
}
