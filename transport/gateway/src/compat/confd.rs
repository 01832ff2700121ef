//! Ganeti's configuration daemon (confd), which serves signed queries over UDP.
//!
//! Unlike in Ganeti, it can run on every node and always replies with the master's current state.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use gantry_model::compat::VERSION;
use gantry_model::config::COLLECTORS;
use gantry_model::query::Resource;
use gantry_wire::hex;
use ring::hmac;
use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq as _;
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;

use super::{Configuration, rows};
use crate::answer::{Outcome, Refusal};
use crate::files::Watched;
use crate::tables::{self, equals, items, text};
use crate::{Gateway, GatewayError};

const MAGIC: &[u8] = b"plj0";
pub(super) const DATAGRAM_BYTES_MAX: usize = 61_440;

/// The largest accepted difference between a query's timestamp and the local clock.
const SKEW_MAX_S: u64 = 300;

/// Limit for concurrent queries. Further queries are dropped, and their clients retry.
const AT_ONCE: usize = 16;

// Error codes, sent as the `answer` of a failed query.
const UNKNOWN_ENTRY: u8 = 0;
const BAD_ARGUMENT: u8 = 2;

#[derive(Deserialize)]
struct Signed {
    msg: String,
    salt: String,
    hmac: String,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Question {
    #[serde(rename = "type")]
    kind: u64,
    #[serde(default)]
    query: Value,
    rsalt: String,
}

fn signature(key: &hmac::Key, salt: &str, message: &str) -> String {
    hex(hmac::sign(key, format!("{salt}{message}").as_bytes()).as_ref())
}

pub(super) fn seal(key: &hmac::Key, salt: &str, message: &Value) -> Vec<u8> {
    let message = message.to_string();
    let signed = json!({ "hmac": signature(key, salt, &message), "msg": message, "salt": salt });
    [MAGIC, signed.to_string().as_bytes()].concat()
}

/// Returns the salt and the message if the datagram is signed with `key`.
pub(super) fn unseal(key: &hmac::Key, datagram: &[u8]) -> Option<(String, String)> {
    let Signed { msg, salt, hmac } = serde_json::from_slice(datagram.strip_prefix(MAGIC)?).ok()?;
    let is_signed = signature(key, &salt, &msg).as_bytes().ct_eq(hmac.to_lowercase().as_bytes());
    bool::from(is_signed).then_some((salt, msg))
}

/// Parses a query. Returns `None` unless it is recent and signed with `key`.
fn open(key: &hmac::Key, datagram: &[u8], now_s: u64) -> Option<Question> {
    let (salt, message) = unseal(key, datagram)?;
    let is_recent = salt.parse::<u64>().is_ok_and(|at| at.abs_diff(now_s) <= SKEW_MAX_S);
    is_recent.then(|| serde_json::from_str(&message).ok())?
}

/// The `answer` field of a successful or failed query.
type Found = Result<Value, Value>;

const INSTANCE_FIELDS: &str = "name uuid pnode os hypervisor custom_hvparams custom_beparams \
    custom_osparams admin_state admin_state_source disks_active disk_template network_port \
    serial_no ctime mtime tags disk.uuids nic.uuids nic.macs nic.ips nic.names nic.networks \
    custom_nicparams";

/// Converts a query row to an object of Ganeti's configuration, which holds only overridden
/// values and so has no `custom_` prefix. Renaming a key to `""` drops it.
fn own(object: &Value, renames: &[(&str, &str)]) -> Value {
    let pairs = object.as_object().into_iter().flatten().map(|(key, value)| {
        let key = renames.iter().find(|it| it.0 == key).map_or(key.as_str(), |it| it.1);
        (key.trim_start_matches("custom_"), value.clone())
    });
    pairs.filter(|(key, _)| !key.contains(['.', '/']) && !key.is_empty()).collect()
}

impl Configuration {
    fn node(&self, name: &Value) -> Result<&Value, Value> {
        let found = self.nodes.iter().find(|it| it["name"] == *name || it["uuid"] == *name);
        found.ok_or_else(|| json!(format!("Node {} not found", text(name))))
    }

    fn instance(&self, row: &Value) -> Value {
        let mut all = own(row, &[("disk.uuids", "disks"), ("pnode", ""), ("custom_nicparams", "")]);
        all["primary_node"] = self.node(&row["pnode"]).map_or(Value::Null, |it| it["uuid"].clone());
        let nic = |n: usize| {
            json!({
                "uuid": row["nic.uuids"][n], "mac": row["nic.macs"][n], "ip": row["nic.ips"][n],
                "name": row["nic.names"][n], "network": row["nic.networks"][n],
                "nicparams": row["custom_nicparams"][n],
            })
        };
        all["nics"] = (0..items(&row["nic.macs"]).len()).map(nic).collect();
        all["osparams_private"] = json!({});
        all
    }

    fn addresses(&self, flag: Option<&str>) -> Value {
        let nodes = self.nodes.iter().filter(|it| flag.is_none_or(|flag| it[flag] == true));
        nodes.map(|it| it["pip"].clone()).collect()
    }

    fn role(&self, name: &Value) -> Found {
        let node = self.node(name)?;
        let flags = [("master", 0), ("drained", 3), ("offline", 2)];
        let mut roles = flags.into_iter().chain([("master_candidate", 1)]);
        Ok(json!(roles.find(|(flag, _)| node[flag] == true).map_or(4, |(_, role)| role)))
    }

    fn master(&self, query: &Value) -> Found {
        let name = &self.cluster["master"];
        let all = [name, &self.cluster["master_ip"], &self.node(name)?["pip"]];
        let field = |it: &Value| Some((*all.get(text(it).parse::<usize>().ok()?)?).clone());
        match query {
            Value::Null => Some(name.clone()),
            Value::Object(_) => items(&query["3"]).iter().map(field).collect(),
            _ => None,
        }
        .ok_or(json!(BAD_ARGUMENT))
    }

    /// Returns the top-level section `name` of Ganeti's configuration.
    async fn part(&self, gateway: &Gateway, name: &str) -> Outcome<Value> {
        let client = &gateway.client;
        let by_id = |all: Vec<Value>| all.into_iter().map(|it| (text(&it["uuid"]), it)).collect();
        Ok(match name {
            "version" => json!(VERSION),
            "serial_no" => json!(self.info.revision),
            "cluster" => {
                let mut all = own(&self.cluster, &[("name", "cluster_name"), ("master", "")]);
                all["master_node"] = json!(self.info.master.uuid);
                all
            }
            "nodes" => {
                let keys =
                    [("pip", "primary_ip"), ("sip", "secondary_ip"), ("group.uuid", "group")];
                by_id(self.nodes.iter().map(|it| own(it, &keys)).collect())
            }
            "nodegroups" => {
                let fields = "name uuid alloc_policy custom_ndparams custom_ipolicy serial_no tags";
                let all = rows(client, Resource::Group, fields, None).await?;
                by_id(all.iter().map(|it| own(it, &[])).collect())
            }
            "instances" => {
                let all = rows(client, Resource::Instance, INSTANCE_FIELDS, None).await?;
                by_id(all.iter().map(|it| self.instance(it)).collect())
            }
            _ => return Err(Refusal::bad(name)),
        })
    }

    /// Returns the IP address of each instance NIC on `link`, paired with its node's address.
    async fn on_link(&self, gateway: &Gateway, link: &Value) -> Outcome<Vec<(Value, Value)>> {
        let link =
            if link.is_null() { &self.cluster["nicparams"]["default"]["link"] } else { link };
        let mut all = Vec::new();
        for it in rows(&gateway.client, Resource::Instance, "pnode nic.ips nic.links", None).await?
        {
            let node = self.node(&it["pnode"]).map_or(&Value::Null, |node| &node["pip"]);
            let nics = items(&it["nic.ips"]).iter().zip(items(&it["nic.links"]));
            let own = nics.filter(|(ip, own)| !ip.is_null() && *own == link);
            all.extend(own.map(|(ip, _)| (ip.clone(), node.clone())));
        }
        Ok(all)
    }

    async fn node_of_address(&self, gateway: &Gateway, query: &Value) -> Outcome<Found> {
        let all = self.on_link(gateway, &query["0"]).await?;
        let find = |ip: &Value| all.iter().find(|it| it.0 == *ip).map(|it| it.1.clone());
        let one = |ip| match find(ip) {
            Some(node) => json!([0, node, self.info.revision]),
            None => json!([1, UNKNOWN_ENTRY, 0]),
        };
        Ok(match (query, &query["1"]) {
            (Value::Object(_), Value::Null) => Ok(items(&query["2"]).iter().map(one).collect()),
            (Value::Object(_), ip) => find(ip).ok_or(json!(UNKNOWN_ENTRY)),
            _ => Err(json!(BAD_ARGUMENT)),
        })
    }

    /// Returns the node's primary instances and its secondary instances.
    async fn instances_of(&self, gateway: &Gateway, node: &str) -> Outcome<Value> {
        let filter = tables::filter(&json!(["|", ["==", "pnode", node], ["=[]", "snodes", node]]))?;
        let all = rows(&gateway.client, Resource::Instance, INSTANCE_FIELDS, filter).await?;
        let those = |is_primary| {
            let own = all.iter().filter(|it| (it["pnode"] == node) == is_primary);
            Value::from_iter(own.map(|it| self.instance(it)))
        };
        Ok(json!([those(true), those(false)]))
    }

    async fn answer(
        &self,
        gateway: &Gateway,
        Question { kind, query, .. }: &Question,
    ) -> Outcome<Found> {
        let node = self.node(query).map(|node| text(&node["name"]));
        Ok(match (kind, node) {
            (0, _) => Ok(json!(VERSION)),
            (1, _) => self.role(query),
            (2, _) => self.node_of_address(gateway, query).await?,
            (3, _) => self.master(query),
            (4, _) => Ok(self.addresses(None)),
            (5, _) => Ok(self.addresses(Some("master_candidate"))),
            (6, _) => Ok(self.on_link(gateway, query).await?.into_iter().map(|it| it.0).collect()),
            (7, Ok(node)) => Ok(super::drbd_minors(&gateway.client, &node).await?.into()),
            (8, Ok(node)) => Ok(self.instances_of(gateway, &node).await?),
            (7 | 8, Err(unknown)) => Err(unknown),
            (9, _) => Ok(disks(gateway, &text(query)).await?),
            (10, _) => {
                let path = text(query);
                let mut parts = path.split('/').filter(|part| !part.is_empty());
                let part = self.part(gateway, parts.next().unwrap_or_default()).await.ok();
                let rest: String = parts.map(|part| format!("/{part}")).collect();
                part.and_then(|it| it.pointer(&rest).cloned()).ok_or(json!(BAD_ARGUMENT))
            }
            _ => {
                let active = "enabled_data_collectors";
                let every = "data_collector_interval";
                let active = &self.cluster[active];
                let every = &self.cluster[every];
                let one = |it| json!({ "active": active[it], "interval": every[it] });
                Ok(COLLECTORS.into_iter().map(|name| (name, one(name))).collect())
            }
        })
    }
}

async fn disks(gateway: &Gateway, instance: &str) -> Outcome<Value> {
    let fields = "disk_template disk.uuids disk.names disk.sizes disk.modes disk.logical_ids";
    let key = if instance.parse::<uuid::Uuid>().is_ok() { "uuid" } else { "name" };
    let found =
        rows(&gateway.client, Resource::Instance, fields, Some(equals(key, instance))).await?;
    let it = found
        .first()
        .ok_or_else(|| Refusal::not_found(format!("Instance {instance} not found")))?;
    let disk = |n: usize| {
        json!({
            "dev_type": it["disk_template"], "logical_id": it["disk.logical_ids"][n],
            "iv_name": format!("disk/{n}"), "size": it["disk.sizes"][n],
            "mode": it["disk.modes"][n],
            "name": it["disk.names"][n], "uuid": it["disk.uuids"][n], "children": [],
        })
    };
    Ok((0..items(&it["disk.uuids"]).len()).map(disk).collect())
}

async fn reply(gateway: &Gateway, key: &hmac::Key, question: &Question) -> Vec<u8> {
    let sealed = |status: u8, answer: Value, serial: u64| {
        let reply = json!({ "protocol": 1, "status": status, "answer": answer, "serial": serial });
        seal(key, &question.rsalt, &reply)
    };
    if question.kind > 11 {
        return sealed(2, json!("not implemented"), 0);
    }
    let answering = async {
        let configuration = Configuration::current(gateway).await?;
        Ok::<_, Refusal>((
            configuration.answer(gateway, question).await?,
            configuration.info.revision,
        ))
    };
    let datagram = match answering.await {
        Ok((Ok(answer), revision)) => sealed(0, answer, revision.0),
        Ok((Err(answer), _)) => sealed(1, answer, 0),
        Err(refusal) => sealed(1, refusal.text.into(), 0),
    };
    match datagram.len() {
        ..=DATAGRAM_BYTES_MAX => datagram,
        _ => sealed(1, json!("the answer does not fit into a datagram"), 0),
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
    let key = Watched::new(path.clone());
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
    let places = Arc::new(Semaphore::new(AT_ONCE));
    Ok(async move {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((length, from)) = socket.recv_from(&mut datagram).await else { continue };
            let Some(key) = Option::clone(&key.get(read_key)) else { continue };
            let question = open(&key, &datagram[..length], crate::now().seconds());
            let (Some(question), Ok(place)) = (question, places.clone().try_acquire_owned()) else {
                continue;
            };
            let gateway = gateway.clone();
            let socket = socket.clone();
            tokio::spawn(async move {
                let _lost = socket.send_to(&reply(&gateway, &key, &question).await, from).await;
                drop(place);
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
    fn only_a_recent_question_with_the_right_signature_is_read() {
        let datagram = seal(&key("ours"), "1000", &json!({ "type": 0, "rsalt": "x" }));
        assert!(open(&key("ours"), &datagram, 1_300).is_some());
        assert_eq!(open(&key("ours"), &datagram, 1_301), None);
        assert_eq!(open(&key("theirs"), &datagram, 1_000), None);
    }

    #[test]
    fn no_other_bytes_are_a_question() {
        let ours = key("ours");
        bolero::check!()
            .for_each(|bytes| assert_eq!(open(&ours, &[MAGIC, bytes].concat(), 0), None));
    }
}
