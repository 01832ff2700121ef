//! A copy of the instance table. A request reads only the rows that have changed since the last.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use gantry_client::Client;
use gantry_model::messages::{ChangeCursor, QueryInstancesAt};
use gantry_model::query::{Table, nice_key};
use tokio::sync::Mutex;

use crate::auth::rights::Subject;
use crate::cache::TtlCache;
use crate::response::{ApiError, ApiResult};

/// An instance in the form in which a version of the API lists it.
pub(crate) trait Row: Sized + Send + Sync + 'static {
    fn fields() -> Vec<&'static str>;

    fn parse(table: Table) -> ApiResult<Vec<Self>>;

    fn subject(&self) -> &Subject;
}

/// The natural order of names.
pub(crate) type SortKey = (Vec<(String, u64)>, String);

pub(crate) fn sort_key(name: &str) -> SortKey {
    (nice_key(name), name.to_owned())
}

/// All instances, sorted by name.
pub(crate) type Rows<R> = Arc<[Arc<R>]>;

pub(crate) struct InstanceTable<R> {
    /// `None` after an update that did not finish.
    contents: Arc<Mutex<Option<Contents<R>>>>,
    /// Lets concurrent requests share an update.
    latest: TtlCache<Rows<R>>,
}

impl<R> Default for InstanceTable<R> {
    fn default() -> Self {
        Self { contents: Arc::default(), latest: TtlCache::default() }
    }
}

impl<R: Row> InstanceTable<R> {
    /// Returns rows that are not older than this call.
    pub(crate) async fn rows(&self, client: &Client) -> ApiResult<Rows<R>> {
        let client = client.clone();
        let contents = Arc::clone(&self.contents);
        let update = async move {
            let mut contents = contents.lock().await;
            let new = match Contents::update(contents.take(), &client).await {
                // The master may have changed between two pages.
                Err(error) if error.code == "stale_token" => {
                    Contents::update(None, &client).await?
                }
                new => new?,
            };
            Ok(Arc::clone(&contents.insert(new).sorted))
        };
        self.latest.get(Duration::ZERO, update).await
    }
}

struct Contents<R> {
    cursor: ChangeCursor,
    rows: BTreeMap<SortKey, Arc<R>>,
    names_by_uuid: HashMap<String, String>,
    sorted: Rows<R>,
}

impl<R: Row> Contents<R> {
    async fn update(old: Option<Self>, client: &Client) -> ApiResult<Self> {
        let changes = client.query_changed_instances(old.as_ref().map(|old| old.cursor)).await?;
        let cursor = changes.cursor;
        let fields = R::fields().into_iter().map(str::to_owned).collect();
        let all = QueryInstancesAt { cursor, fields, instances: Vec::new(), from: None };
        let mut new;
        if let Some((old, rows)) = old.zip(changes.rows) {
            new = Self { cursor, ..old };
            if rows.changed.is_empty() && rows.removed.is_empty() {
                return Ok(new);
            }
            // All old rows go first, because two instances may have swapped their names.
            for uuid in rows.changed.iter().chain(&rows.removed) {
                if let Some(name) = new.names_by_uuid.remove(&uuid.to_string()) {
                    new.rows.remove(&sort_key(&name));
                }
            }
            if !rows.changed.is_empty() {
                new.read(client, QueryInstancesAt { instances: rows.changed, ..all }).await?;
            }
        } else {
            new = Self {
                cursor,
                rows: BTreeMap::new(),
                names_by_uuid: HashMap::new(),
                sorted: Arc::default(),
            };
            new.read(client, all).await?;
        }
        new.sorted = new.rows.values().cloned().collect();
        Ok(new)
    }

    async fn read(&mut self, client: &Client, mut query: QueryInstancesAt) -> ApiResult<()> {
        loop {
            let mut page = client.query_instances_at(&query).await?;
            query.from = page.rest.take();
            let parsing = tokio::task::spawn_blocking(move || R::parse(page));
            for row in parsing.await.map_err(ApiError::internal)?? {
                let Subject { name, uuid, .. } = row.subject();
                self.names_by_uuid.insert(uuid.clone(), name.clone());
                self.rows.insert(sort_key(name), Arc::new(row));
            }
            if query.from.is_none() {
                return Ok(());
            }
        }
    }
}
