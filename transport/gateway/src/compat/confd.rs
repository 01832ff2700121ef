//! Ganeti's configuration daemon (confd), which serves signed queries over UDP.
//!
//! Unlike in Ganeti, it can run on every node and always replies with the master's current state.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use gantry_model::compat::VERSION;
use gantry_model::config::COLLECTORS;
use gantry_model::messages::DiskDetails;
use gantry_model::query::Resource;
use gantry_wire::hex;
use ring::hmac;
use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq as _;
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;

use super::{Configuration, query_rows};
use crate::files::WatchedFile;
use crate::response::{ApiError, ApiResult};
use crate::tables::{self, items, text};
use crate::{Gateway, GatewayError};

const MAGIC: &[u8] = b"plj0";
pub(super) const DATAGRAM_BYTES_MAX: usize = 61_440;

/// The largest accepted difference between a query's timestamp and the local clock.
const SKEW_MAX_S: u64 = 300;

/// Limit for concurrent queries. Further queries are dropped, and their clients retry.
const CONCURRENT_QUERIES_MAX: usize = 16;

// Error codes, sent as the `answer` of a failed query.
const UNKNOWN_ENTRY: u8 = 0;
const BAD_ARGUMENT: u8 = 2;

#[derive(Deserialize)]
struct SignedMessage {
    msg: String,
    salt: String,
    hmac: String,
}

#[derive(Debug, PartialEq, Deserialize)]
struct ConfdRequest {
    #[serde(rename = "type")]
    kind: u64,
    #[serde(default)]
    query: Value,
    rsalt: String,
}

fn signature(key: &hmac::Key, salt: &str, message: &str) -> String {
    hex(hmac::sign(key, format!("{salt}{message}").as_bytes()).as_ref())
}

pub(super) fn sign_message(key: &hmac::Key, salt: &str, message: &Value) -> Vec<u8> {
    let message = message.to_string();
    let signed = json!({ "hmac": signature(key, salt, &message), "msg": message, "salt": salt });
    [MAGIC, signed.to_string().as_bytes()].concat()
}

/// Returns the salt and the message if the datagram is signed with `key`.
pub(super) fn verify_message(key: &hmac::Key, datagram: &[u8]) -> Option<(String, String)> {
    let SignedMessage { msg, salt, hmac } =
        serde_json::from_slice(datagram.strip_prefix(MAGIC)?).ok()?;
    let is_signed = signature(key, &salt, &msg).as_bytes().ct_eq(hmac.to_lowercase().as_bytes());
    bool::from(is_signed).then_some((salt, msg))
}

/// Parses a query. Returns `None` unless it is recent and signed with `key`.
fn parse_request(key: &hmac::Key, datagram: &[u8], now_s: u64) -> Option<ConfdRequest> {
    let (salt, message) = verify_message(key, datagram)?;
    let is_recent = salt.parse::<u64>().is_ok_and(|sent_s| sent_s.abs_diff(now_s) <= SKEW_MAX_S);
    is_recent.then(|| serde_json::from_str(&message).ok())?
}

/// The `answer` field of a successful or failed query.
type ConfdAnswer = Result<Value, Value>;

const INSTANCE_FIELDS: &str = "name uuid pnode os hypervisor custom_hvparams custom_beparams \
    custom_osparams admin_state admin_state_source disks_active disk_template network_port \
    serial_no ctime mtime tags disk.uuids nic.uuids nic.macs nic.ips nic.names nic.networks \
    custom_nicparams";

/// Converts a query row to an object of Ganeti's configuration, which holds only overridden
/// values and so has no `custom_` prefix. Renaming a key to `""` drops it.
fn to_config_object(object: &Value, renames: &[(&str, &str)]) -> Value {
    let pairs = object.as_object().into_iter().flatten().map(|(key, value)| {
        let key =
            renames.iter().find(|rename| rename.0 == key).map_or(key.as_str(), |rename| rename.1);
        (key.trim_start_matches("custom_"), value.clone())
    });
    pairs.filter(|(key, _)| !key.contains(['.', '/']) && !key.is_empty()).collect()
}

impl Configuration {
    fn node(&self, name: &Value) -> Result<&Value, Value> {
        let found = self.nodes.iter().find(|node| node["name"] == *name || node["uuid"] == *name);
        found.ok_or_else(|| json!(format!("Node {} not found", text(name))))
    }

    fn instance(&self, row: &Value) -> Value {
        let mut instance = to_config_object(
            row,
            &[("disk.uuids", "disks"), ("pnode", ""), ("custom_nicparams", "")],
        );
        instance["primary_node"] =
            self.node(&row["pnode"]).map_or(Value::Null, |node| node["uuid"].clone());
        let nic = |index: usize| {
            json!({
                "uuid": row["nic.uuids"][index], "mac": row["nic.macs"][index],
                "ip": row["nic.ips"][index], "name": row["nic.names"][index],
                "network": row["nic.networks"][index],
                "nicparams": row["custom_nicparams"][index],
            })
        };
        instance["nics"] = (0..items(&row["nic.macs"]).len()).map(nic).collect();
        instance["osparams_private"] = json!({});
        instance
    }

    fn addresses(&self, flag: Option<&str>) -> Value {
        let nodes = self.nodes.iter().filter(|node| flag.is_none_or(|flag| node[flag] == true));
        nodes.map(|node| node["pip"].clone()).collect()
    }

    fn role(&self, name: &Value) -> ConfdAnswer {
        let node = self.node(name)?;
        let flags = [("master", 0), ("drained", 3), ("offline", 2)];
        let mut roles = flags.into_iter().chain([("master_candidate", 1)]);
        Ok(json!(roles.find(|(flag, _)| node[flag] == true).map_or(4, |(_, role)| role)))
    }

    fn master(&self, query: &Value) -> ConfdAnswer {
        let name = &self.cluster["master"];
        let values = [name, &self.cluster["master_ip"], &self.node(name)?["pip"]];
        let field =
            |index: &Value| Some((*values.get(text(index).parse::<usize>().ok()?)?).clone());
        match query {
            Value::Null => Some(name.clone()),
            Value::Object(_) => items(&query["3"]).iter().map(field).collect(),
            _ => None,
        }
        .ok_or(json!(BAD_ARGUMENT))
    }

    /// Returns the top-level section `name` of Ganeti's configuration.
    async fn query_section(&self, gateway: &Gateway, name: &str) -> ApiResult<Value> {
        let client = &gateway.client;
        let by_id = |objects: Vec<Value>| {
            objects.into_iter().map(|object| (text(&object["uuid"]), object)).collect()
        };
        Ok(match name {
            "version" => json!(VERSION),
            "serial_no" => json!(self.info.revision),
            "cluster" => {
                let mut cluster =
                    to_config_object(&self.cluster, &[("name", "cluster_name"), ("master", "")]);
                cluster["master_node"] = json!(self.info.master.uuid);
                cluster
            }
            "nodes" => {
                let keys =
                    [("pip", "primary_ip"), ("sip", "secondary_ip"), ("group.uuid", "group")];
                by_id(self.nodes.iter().map(|node| to_config_object(node, &keys)).collect())
            }
            "nodegroups" => {
                let fields = "name uuid alloc_policy custom_ndparams custom_ipolicy serial_no tags";
                let groups = query_rows(client, Resource::Group, fields, None).await?;
                by_id(groups.iter().map(|group| to_config_object(group, &[])).collect())
            }
            "instances" => {
                let instances =
                    query_rows(client, Resource::Instance, INSTANCE_FIELDS, None).await?;
                by_id(instances.iter().map(|row| self.instance(row)).collect())
            }
            _ => return Err(ApiError::bad_request(name)),
        })
    }

    /// Returns the IP address of each instance NIC on `link`, paired with its node's address.
    async fn query_addresses_on_link(
        &self,
        gateway: &Gateway,
        link: &Value,
    ) -> ApiResult<Vec<(Value, Value)>> {
        let link =
            if link.is_null() { &self.cluster["nicparams"]["default"]["link"] } else { link };
        let mut pairs = Vec::new();
        for instance in
            query_rows(&gateway.client, Resource::Instance, "pnode nic.ips nic.links", None).await?
        {
            let node = self.node(&instance["pnode"]).map_or(&Value::Null, |node| &node["pip"]);
            let nics = items(&instance["nic.ips"]).iter().zip(items(&instance["nic.links"]));
            let on_link = nics.filter(|(ip, nic_link)| !ip.is_null() && *nic_link == link);
            pairs.extend(on_link.map(|(ip, _)| (ip.clone(), node.clone())));
        }
        Ok(pairs)
    }

    async fn find_node_by_address(
        &self,
        gateway: &Gateway,
        query: &Value,
    ) -> ApiResult<ConfdAnswer> {
        let pairs = self.query_addresses_on_link(gateway, &query["0"]).await?;
        let find = |ip: &Value| pairs.iter().find(|pair| pair.0 == *ip).map(|pair| pair.1.clone());
        let lookup_result = |ip| match find(ip) {
            Some(node) => json!([0, node, self.info.revision]),
            None => json!([1, UNKNOWN_ENTRY, 0]),
        };
        Ok(match (query, &query["1"]) {
            (Value::Object(_), Value::Null) => {
                Ok(items(&query["2"]).iter().map(lookup_result).collect())
            }
            (Value::Object(_), ip) => find(ip).ok_or(json!(UNKNOWN_ENTRY)),
            _ => Err(json!(BAD_ARGUMENT)),
        })
    }

    /// Returns the node's primary instances and its secondary instances.
    async fn query_node_instances(&self, gateway: &Gateway, node: &str) -> ApiResult<Value> {
        let filter =
            tables::parse_filter(&json!(["|", ["==", "pnode", node], ["=[]", "snodes", node]]))?;
        let instances =
            query_rows(&gateway.client, Resource::Instance, INSTANCE_FIELDS, filter).await?;
        let with_role = |is_primary| {
            let matching = instances.iter().filter(|row| (row["pnode"] == node) == is_primary);
            Value::from_iter(matching.map(|row| self.instance(row)))
        };
        Ok(json!([with_role(true), with_role(false)]))
    }

    async fn answer_query(
        &self,
        gateway: &Gateway,
        request: &ConfdRequest,
    ) -> ApiResult<ConfdAnswer> {
        let ConfdRequest { kind, query, .. } = request;
        let node = self.node(query).map(|node| text(&node["name"]));
        Ok(match (kind, node) {
            (0, _) => Ok(json!(VERSION)),
            (1, _) => self.role(query),
            (2, _) => self.find_node_by_address(gateway, query).await?,
            (3, _) => self.master(query),
            (4, _) => Ok(self.addresses(None)),
            (5, _) => Ok(self.addresses(Some("master_candidate"))),
            (6, _) => Ok(self
                .query_addresses_on_link(gateway, query)
                .await?
                .into_iter()
                .map(|pair| pair.0)
                .collect()),
            (7, Ok(node)) => Ok(super::list_drbd_minors(&gateway.client, &node).await?.into()),
            (8, Ok(node)) => Ok(self.query_node_instances(gateway, &node).await?),
            (7 | 8, Err(unknown)) => Err(unknown),
            (9, _) => Ok(query_instance_disks(gateway, &text(query)).await?),
            (10, _) => {
                let path = text(query);
                let mut parts = path.split('/').filter(|part| !part.is_empty());
                let part = self.query_section(gateway, parts.next().unwrap_or_default()).await.ok();
                let rest: String = parts.map(|part| format!("/{part}")).collect();
                part.and_then(|section| section.pointer(&rest).cloned()).ok_or(json!(BAD_ARGUMENT))
            }
            _ => {
                let active = &self.cluster["enabled_data_collectors"];
                let intervals = &self.cluster["data_collector_interval"];
                let settings =
                    |name| json!({ "active": active[name], "interval": intervals[name] });
                Ok(COLLECTORS.into_iter().map(|name| (name, settings(name))).collect())
            }
        })
    }
}

async fn query_instance_disks(gateway: &Gateway, instance: &str) -> ApiResult<Value> {
    let missing = || ApiError::not_found(format!("Instance {instance} not found"));
    let details = match gateway.client.get_instance(instance).await.map_err(ApiError::from) {
        Err(error) if error.status.is_client_error() => return Err(missing()),
        details => details?,
    };
    let disk = |(index, disk): (usize, &DiskDetails)| {
        Some(json!({
            "dev_type": details.disk_template, "iv_name": format!("disk/{index}"),
            "logical_id": Some(&disk.logical_id).filter(|parts| !parts.is_empty()),
            "size": disk.request.size, "mode": disk.request.mode, "name": disk.request.name,
            "uuid": disk.uuid?, "children": [],
        }))
    };
    Ok(details.disks.iter().enumerate().filter_map(disk).collect())
}

async fn build_reply(gateway: &Gateway, key: &hmac::Key, request: &ConfdRequest) -> Vec<u8> {
    let signed_reply = |status: u8, answer: Value, serial: u64| {
        let reply = json!({ "protocol": 1, "status": status, "answer": answer, "serial": serial });
        sign_message(key, &request.rsalt, &reply)
    };
    if request.kind > 11 {
        return signed_reply(2, json!("not implemented"), 0);
    }
    let lookup = async {
        let configuration = Configuration::get_cached(gateway).await?;
        Ok::<_, ApiError>((
            configuration.answer_query(gateway, request).await?,
            configuration.info.revision,
        ))
    };
    let datagram = match lookup.await {
        Ok((Ok(answer), revision)) => signed_reply(0, answer, revision.0),
        Ok((Err(answer), _)) => signed_reply(1, answer, 0),
        Err(error) => signed_reply(1, error.text.into(), 0),
    };
    match datagram.len() {
        ..=DATAGRAM_BYTES_MAX => datagram,
        _ => signed_reply(1, json!("the answer does not fit into a datagram"), 0),
    }
}

/// Rejects keys shorter than 16 bytes: an empty key would let anyone sign.
fn read_key(
    path: &Path,
    content: std::io::Result<Vec<u8>>,
    last: Option<&Option<hmac::Key>>,
) -> Option<hmac::Key> {
    let content = content.ok().filter(|key| key.trim_ascii().len() >= 16);
    if content.is_none() && last.is_some() {
        let path = path.display();
        tracing::error!(%path, "confd is silent: its key is unreadable, or shorter than 16 bytes");
    }
    Some(hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &content?))
}

/// Binds the socket and returns the future that serves it.
pub(crate) async fn start(
    gateway: &Arc<Gateway>,
    address: SocketAddr,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    let path = gateway.options.directory.join("hmac.key");
    let key = WatchedFile::new(path.clone());
    if key.get(read_key).is_none() {
        return Err(GatewayError::Input(format!(
            "confd needs the key of its clients in {}, readable for the gateway and with at least \
             16 characters; `gnt-cluster renew-crypto --new-confd-hmac-key` makes a new one",
            path.display()
        )));
    }
    let socket = Arc::new(crate::server::bind(address, UdpSocket::bind).await?);
    tracing::info!("serving confd at {}", socket.local_addr().unwrap_or(address));
    let gateway = Arc::clone(gateway);
    let permits = Arc::new(Semaphore::new(CONCURRENT_QUERIES_MAX));
    Ok(async move {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((length, from)) = socket.recv_from(&mut datagram).await else { continue };
            let Some(key) = Option::clone(&key.get(read_key)) else { continue };
            let request = parse_request(&key, &datagram[..length], crate::now().seconds());
            let (Some(request), Ok(permit)) = (request, permits.clone().try_acquire_owned()) else {
                continue;
            };
            let gateway = gateway.clone();
            let socket = socket.clone();
            gantry_tasks::spawn_once(async move {
                let _ignored =
                    socket.send_to(&build_reply(&gateway, &key, &request).await, from).await;
                drop(permit);
            });
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes())
    }

    // covers: X170 X171
    #[test]
    fn accepts_only_recent_and_correctly_signed_queries() {
        let datagram = sign_message(&key("ours"), "1000", &json!({ "type": 0, "rsalt": "x" }));
        assert!(parse_request(&key("ours"), &datagram, 1_300).is_some());
        assert_eq!(parse_request(&key("ours"), &datagram, 1_301), None);
        assert_eq!(parse_request(&key("theirs"), &datagram, 1_000), None);
    }

    #[test]
    fn arbitrary_bytes_are_rejected() {
        let ours = key("ours");
        bolero::check!()
            .for_each(|bytes| assert_eq!(parse_request(&ours, &[MAGIC, bytes].concat(), 0), None));
    }
}
