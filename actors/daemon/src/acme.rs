//! Orders certificates from a real CA, with HTTP challenges (RFC 8555).

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gantry_http::{RequestError, Trust, client_builder, explain_refusal, read_body, reqwest};
use gantry_master::{AcmeClient, AcmeOrder, Challenges};
use gantry_model::acme::{AcmeSettings, DOMAINS_MAX, KeyAndChain, KeyText};
use gantry_model::errors::{Fault, FaultCode};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, Key, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use serde::Deserialize;

/// The timeout of one request. A lower value fails with a CA that signs while the client waits.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Size limit of an answer. The largest is the chain, which has a few KiB and goes into the log.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// How the CA is asked whether it has validated the names, and whether it has signed. With a
/// timeout of more than half the order's, the order would end with a less helpful error.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

/// The client of a daemon on a real machine.
pub(crate) struct NetworkAcmeClient;

impl AcmeClient for NetworkAcmeClient {
    fn check_directory(&self, settings: AcmeSettings) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(async move { connect(&settings).await.map(drop) })
    }

    fn generate_account_key(&self) -> Result<KeyText, Fault> {
        let (_, der) = Key::generate_pkcs8()
            .map_err(|error| to_fault("generate the key of the ACME account")(error.into()))?;
        Ok(KeyText(STANDARD.encode(der.secret_pkcs8_der())))
    }

    fn order(&self, order: AcmeOrder) -> BoxFuture<'static, Result<KeyAndChain, Fault>> {
        Box::pin(async move {
            let transport = connect(&order.settings).await?;
            let account =
                open_account(transport, &order).await.map_err(to_fault("open the ACME account"))?;
            order_certificate(&account, &order).await.map_err(to_fault("order the certificate"))
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum AcmeError {
    #[error(transparent)]
    Http(#[from] RequestError),
    #[error("load the CAs")]
    Thread(#[from] tokio::task::JoinError),
    #[error("the answer is not an ACME directory")]
    NoDirectory,
    #[error(transparent)]
    Protocol(#[from] instant_acme::Error),
    #[error("the stored key is damaged")]
    AccountKey(#[from] base64::DecodeError),
    #[error("the CA offers no HTTP challenge for {0}")]
    NoHttpChallenge(String),
    #[error("the CA asks for more than {DOMAINS_MAX} challenges")]
    TooManyChallenges,
    #[error("the CA could not validate {domain}")]
    Validation {
        domain: String,
        #[source]
        source: Box<instant_acme::Problem>,
    },
    #[error("the CA has refused the order without a reason")]
    Refused,
    #[error("the CA's chain is not PEM")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("the CA's certificate does not fit the key")]
    Certificate(#[from] rustls::Error),
}

fn to_fault(attempted: &str) -> impl Fn(AcmeError) -> Fault {
    move |error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error)
}

/// Gives the library the trust, the proxies and the limits of all other requests.
struct Transport(reqwest::Client);

impl HttpClient for Transport {
    fn request(
        &self,
        request: hyper::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let sending = send(self.0.clone(), request);
        Box::pin(async { sending.await.map_err(|error| instant_acme::Error::Other(error.into())) })
    }
}

async fn send(
    client: reqwest::Client,
    request: hyper::Request<BodyWrapper<Bytes>>,
) -> Result<BytesResponse, RequestError> {
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await;
    let request = client.request(head.method, head.uri.to_string()).headers(head.headers);
    let response = request.body(body.to_bytes()).send().await?;
    let mut answer = hyper::Response::new(Full::<Bytes>::default());
    *answer.status_mut() = response.status();
    *answer.headers_mut() = response.headers().clone();
    *answer.body_mut() = read_body(response, ANSWER_BYTES_MAX).await?.into();
    Ok(answer.into())
}

async fn connect(settings: &AcmeSettings) -> Result<Transport, Fault> {
    let attempted = format!("read the ACME directory {}", settings.directory);
    read_directory(settings).await.map_err(to_fault(&attempted))
}

/// The library reads the directory too, but ignores its status, and panics if one of these two URLs
/// is malformed.
async fn read_directory(settings: &AcmeSettings) -> Result<Transport, AcmeError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Directory {
        new_nonce: String,
    }

    let url = settings.directory.to_string();
    url.parse::<hyper::Uri>().map_err(|_| RequestError::InvalidUrl)?;
    let trust = settings.ca_certificates.clone().map_or(Trust::System, Trust::CaPem);
    let build = move || -> Result<_, RequestError> {
        Ok(client_builder(&trust)?.https_only(true).timeout(REQUEST_TIMEOUT).build()?)
    };
    let client = tokio::task::spawn_blocking(build).await??;
    let response = client.get(url).send().await.map_err(RequestError::from)?;
    if !response.status().is_success() {
        return Err(explain_refusal(response).await.into());
    }
    let body = read_body(response, ANSWER_BYTES_MAX).await?;
    match serde_json::from_slice::<Directory>(&body) {
        Ok(directory) if directory.new_nonce.parse::<hyper::Uri>().is_ok() => Ok(Transport(client)),
        _ => Err(AcmeError::NoDirectory),
    }
}

/// A CA returns the account of a key that it knows, and otherwise creates one.
async fn open_account(transport: Transport, order: &AcmeOrder) -> Result<Account, AcmeError> {
    let der = PrivatePkcs8KeyDer::from(STANDARD.decode(&order.account_key.0)?);
    let key = Key::from_pkcs8_der(der.clone_key())?;
    let (account, _) = Account::builder_with_http(Box::new(transport))
        .create_from_key((key, der.into()), order.settings.directory.to_string())
        .await?;
    if let Some(contact) = &order.settings.contact {
        account.update_contacts(&[&format!("mailto:{contact}")]).await?;
    }
    Ok(account)
}

async fn order_certificate(
    account: &Account,
    wanted: &AcmeOrder,
) -> Result<KeyAndChain, AcmeError> {
    let domains = wanted.settings.domains.iter();
    let identifiers = Vec::from_iter(domains.map(|domain| Identifier::Dns(domain.to_string())));
    let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
    if order.state().authorizations.len() > DOMAINS_MAX {
        return Err(AcmeError::TooManyChallenges);
    }
    start_challenges(&mut order, &wanted.challenges).await?;
    let status = order.poll_ready(&POLLING).await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        report_failed_challenge(&mut order).await?;
        return Err(status.map_or_else(AcmeError::from, |_| AcmeError::Refused));
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&POLLING).await?;
    // The gateways would refuse it, while the cluster took it for a success.
    let certificates =
        CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>()?;
    let key_der = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
    CertifiedKey::from_der(certificates, key_der, &gantry_http::crypto_provider())?;
    Ok(KeyAndChain { key: KeyText(key), chain })
}

async fn start_challenges(order: &mut Order, challenges: &Challenges) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        // A CA remembers for a while that it has validated a name.
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let domain = authorization.identifier().to_string();
        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.ok_or_else(|| AcmeError::NoHttpChallenge(domain.clone()))?;
        let answer = challenge.key_authorization().as_str().to_owned();
        challenges.publish(challenge.token.clone(), answer);
        match challenge.set_ready().await {
            // A fast CA has the outcome in its answer already.
            Err(instant_acme::Error::Api(problem)) => {
                return Err(AcmeError::Validation { domain, source: Box::new(problem) });
            }
            result => result?,
        }
    }
    Ok(())
}

/// Fails with the error of a challenge, if one has failed. The order itself need not say why.
async fn report_failed_challenge(order: &mut Order) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.clone())
        {
            let domain = state.identifier().to_string();
            return Err(AcmeError::Validation { domain, source: Box::new(problem) });
        }
    }
    Ok(())
}
