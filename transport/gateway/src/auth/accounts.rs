//! The gateway's copy of the cluster's users, tokens and projects.

use std::sync::Arc;
use std::time::Duration;

use gantry_client::Client;
use gantry_model::accounts::Accounts;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::cache::TtlCache;
use crate::response::{ApiError, ApiResult};

/// How long a login waits for the master. It covers an election.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// How old the accounts may be.
#[derive(Clone, Copy)]
pub(crate) enum Freshness {
    /// Read after the request arrived, so a revocation takes effect at once on all gateways.
    Current,
    /// A second. Thousands of streams then share one query.
    Recent,
}

pub(crate) struct AccountsCopy {
    client: Client,
    cache: TtlCache<Arc<Accounts>>,
    last: Arc<Mutex<Option<Arc<Accounts>>>>,
}

impl AccountsCopy {
    pub(super) fn new(client: Client) -> Self {
        Self { client, cache: TtlCache::default(), last: Arc::default() }
    }

    /// Whether the last copy has this user.
    pub(super) fn has_user(&self, name: &str) -> bool {
        let known = self.last.lock().clone().zip(name.parse().ok());
        known.is_some_and(|(accounts, name)| accounts.users.contains_key(&name))
    }

    pub(crate) async fn get(&self, freshness: Freshness) -> ApiResult<Arc<Accounts>> {
        let client = self.client.clone();
        let last = Arc::clone(&self.last);
        let query = async move {
            let known = last.lock().clone();
            let answer = timeout(QUERY_TIMEOUT, client.query_accounts(known)).await;
            let no_master = |_| ApiError::unavailable("cannot reach the master to check the login");
            let accounts = match answer.map_err(no_master)?.map_err(ApiError::from) {
                // A gateway that may only read the cluster has only the users in its file.
                Err(error) if error.code == "forbidden" => Arc::default(),
                accounts => accounts?,
            };
            *last.lock() = Some(Arc::clone(&accounts));
            Ok(accounts)
        };
        let max_age = match freshness {
            Freshness::Current => Duration::ZERO,
            Freshness::Recent => Duration::from_secs(1),
        };
        self.cache.get(max_age, Box::pin(query)).await
    }
}
