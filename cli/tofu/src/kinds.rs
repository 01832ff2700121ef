//! What is special about each resource. A new one needs a [`Kind`], and an entry in [`ALL`].

use async_trait::async_trait;
use gantry_api as api;
use gantry_http::reqwest::Method;
use serde_json::{Value, json};

use crate::api::{Api, Error, Request};
use crate::schema::{Field, Fields, OnChange, Role, Shape, fields_of};

pub(crate) const ALL: [&dyn Kind; 6] = [&Instance, &Network, &RuleSet, &Image, &Project, &Token];

/// Such as `gantry_rule_set`, without the prefix, which the library adds.
pub(crate) fn type_name(kind: &dyn Kind) -> String {
    kind.noun().replace(' ', "_")
}

/// How the API answers a request to create an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Creation {
    /// With a job. It can plan all changes of such objects.
    Job,
    Complete,
    /// With the object, which has a secret that is never shown again.
    Object,
}

/// All values are objects with the attributes that are not null.
#[async_trait]
pub(crate) trait Kind: Send + Sync {
    fn noun(&self) -> &'static str;

    /// The segment of the path after `/3/`.
    fn collection(&self) -> &'static str;

    /// The field of the API that identifies an object for all of its life.
    fn id_field(&self) -> &'static str {
        "name"
    }

    fn creation(&self) -> Creation {
        Creation::Job
    }

    /// All attributes, except for `id`.
    fn fields(&self) -> Fields;

    /// Turns what the API shows into attributes. Those that it lacks keep their `previous` values.
    async fn to_attributes(
        &self,
        _api: &Api,
        shown: Value,
        _previous: &Value,
    ) -> Result<Value, Error> {
        Ok(shown)
    }

    fn creation_body(&self, wanted: Value) -> Value {
        wanted
    }

    /// The request that gives an object the `wanted` attributes; `None` if it cannot change.
    async fn update(
        &self,
        _api: &Api,
        _id: &str,
        _wanted: Value,
        _prior: &Value,
    ) -> Result<Option<Request>, Error> {
        Ok(None)
    }

    async fn delete(&self, api: &Api, id: &str) -> Result<(), Error> {
        api.change(&Request::new(Method::DELETE, &[self.collection(), id])).await
    }
}

fn field<'a>(fields: &'a mut Fields, name: &str) -> &'a mut Field {
    fields.get_mut(name).unwrap_or_else(|| panic!("the API has no field {name}"))
}

fn set_on_change(fields: &mut Fields, names: &[&str], on_change: OnChange) {
    for name in names {
        field(fields, name).on_change = on_change;
    }
}

/// Adds fields of the type that the API shows.
fn add_outputs(fields: &mut Fields, mut shown: Fields, names: &[&str]) {
    for name in names {
        let output = field(&mut shown, name);
        output.make_output();
        fields.insert((*name).to_owned(), output.clone());
    }
}

fn remove(object: &mut Value, names: &[&str]) {
    if let Some(entries) = object.as_object_mut() {
        entries.retain(|name, _| !names.contains(&name.as_str()));
    }
}

fn retain(list: &mut Value, keeps: impl Fn(&Value) -> bool) {
    if let Some(items) = list.as_array_mut() {
        items.retain(keeps);
    }
}

/// What tells the disks or interfaces of `list` apart, in a fixed order. The state has no UUIDs.
fn identify_devices(list: &Value) -> Vec<[String; 3]> {
    let devices = list.as_array().into_iter().flatten();
    let identify = |device: &Value| ["name", "size_mib", "mac"].map(|key| device[key].to_string());
    let mut identities: Vec<_> = devices.map(identify).collect();
    identities.sort();
    identities
}

struct Instance;

#[async_trait]
impl Kind for Instance {
    fn noun(&self) -> &'static str {
        "instance"
    }

    fn collection(&self) -> &'static str {
        "instances"
    }

    fn id_field(&self) -> &'static str {
        "uuid"
    }

    /// No attribute leads to a replacement. The cluster refuses what only a new instance can get.
    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::NewInstance>();
        set_on_change(&mut fields, &["node", "secondary_node", "group"], OnChange::Ignore);
        field(&mut fields, "tags").ignore_order();
        // Its hash is salted, so it could never be compared.
        field(&mut fields, "login").shape.fields_mut().and_then(|login| login.remove("password"));
        add_outputs(
            &mut fields,
            fields_of::<api::InstanceItem>(),
            &["status", "addresses", "needs_restart"],
        );
        fields
    }

    async fn to_attributes(&self, _: &Api, mut shown: Value, _: &Value) -> Result<Value, Error> {
        retain(&mut shown["disks"], |disk| disk["is_firmware"] != true);
        // These have attributes of their own, and a description must not give both.
        remove(&mut shown["backend_parameters"], &["vcpus", "maxmem"]);
        remove(&mut shown["hypervisor_parameters"], &["cdrom_image_path"]);
        if !shown["login"].is_null() {
            remove(&mut shown["os_parameters"], &["user", "ssh-keys", "user-data"]);
        }
        Ok(shown)
    }

    async fn update(
        &self,
        api: &Api,
        id: &str,
        wanted: Value,
        prior: &Value,
    ) -> Result<Option<Request>, Error> {
        let name_in = |object: &Value| object["name"].as_str().map(str::to_lowercase);
        if name_in(&wanted) != name_in(prior) {
            return Err(Error::other(format!(
                "it is named {}; rename it with `gantry instance rename`, or let `tofu taint` \
                 replace it with a new instance",
                prior["name"]
            )));
        }
        let count_devices = |object: &Value| {
            ["disks", "interfaces"].map(|list| object[list].as_array().map(Vec::len))
        };
        let mut counts = count_devices(&wanted).into_iter().zip(count_devices(prior));
        let prunes = counts.any(|(wanted, prior)| wanted.is_some() && wanted < prior);
        // The request would delete or take over a device that the saved plan has not shown.
        let current = self.to_attributes(api, api.get(&["instances", id]).await?, prior).await?;
        let has_changed = |list: &str| {
            wanted[list].is_array()
                && prior[list].is_array()
                && identify_devices(&current[list]) != identify_devices(&prior[list])
        };
        if has_changed("disks") || has_changed("interfaces") {
            return Err(Error::other("its devices have changed since the plan; plan again"));
        }
        let request = Request::new(Method::PUT, &["instances", id]).with_body(wanted);
        Ok(Some(request.with_flag_if("prune", prunes)))
    }

    async fn delete(&self, api: &Api, id: &str) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, &["instances", id]);
        api.change(&request.with_flag_if("purge", !api.uses_bin)).await
    }
}

struct Network;

#[async_trait]
impl Kind for Network {
    fn noun(&self) -> &'static str {
        "network"
    }

    fn collection(&self) -> &'static str {
        "networks"
    }

    fn id_field(&self) -> &'static str {
        "uuid"
    }

    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::NewNetwork>();
        set_on_change(&mut fields, &["name", "is_private", "project", "subnet"], OnChange::Replace);
        field(&mut fields, "connections").make_exact();
        add_outputs(&mut fields, fields_of::<api::Network>(), &["domain"]);
        fields
    }

    async fn to_attributes(&self, _: &Api, mut shown: Value, _: &Value) -> Result<Value, Error> {
        for connection in shown["connections"].as_array_mut().into_iter().flatten() {
            if connection["vlan"] == "" {
                connection["vlan"] = Value::Null;
            }
        }
        Ok(shown)
    }

    async fn update(
        &self,
        _: &Api,
        id: &str,
        mut wanted: Value,
        prior: &Value,
    ) -> Result<Option<Request>, Error> {
        if wanted["is_private"].is_null() {
            wanted["is_private"] = prior["is_private"].clone();
        }
        Ok(Some(Request::new(Method::PUT, &["networks", id]).with_body(wanted)))
    }

    async fn delete(&self, api: &Api, id: &str) -> Result<(), Error> {
        let network: api::Network = api.get(&["networks", id]).await?;
        for connection in network.connections.iter().filter(|_| !network.is_private) {
            api.change(&Request::new(
                Method::DELETE,
                &["networks", id, "groups", &connection.group],
            ))
            .await?;
        }
        api.change(&Request::new(Method::DELETE, &["networks", id])).await
    }
}

struct RuleSet;

#[async_trait]
impl Kind for RuleSet {
    fn noun(&self) -> &'static str {
        "rule set"
    }

    fn collection(&self) -> &'static str {
        "firewall"
    }

    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::RuleSet>();
        set_on_change(&mut fields, &["name"], OnChange::Replace);
        field(&mut fields, "rules").make_exact();
        fields
    }

    async fn update(
        &self,
        _: &Api,
        id: &str,
        wanted: Value,
        _: &Value,
    ) -> Result<Option<Request>, Error> {
        let request = Request::new(Method::PATCH, &["firewall", id]);
        Ok(wanted.get("rules").map(|rules| request.with_body(json!({ "rules": rules }))))
    }
}

struct Image;

#[async_trait]
impl Kind for Image {
    fn noun(&self) -> &'static str {
        "image"
    }

    fn collection(&self) -> &'static str {
        "images"
    }

    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::NewImage>();
        set_on_change(&mut fields, &["name", "source"], OnChange::Replace);
        set_on_change(
            &mut fields,
            &["checksum", "checksums", "no_verify"],
            OnChange::ReplaceUnlessImported,
        );
        add_outputs(&mut fields, fields_of::<api::Image>(), &["kind", "size_mib", "sha256"]);
        fields
    }

    async fn to_attributes(
        &self,
        _: &Api,
        mut shown: Value,
        previous: &Value,
    ) -> Result<Value, Error> {
        // The cluster does not store the query of a URL, which may be a secret.
        if previous["source"].as_str().and_then(|url| url.split('?').next())
            == shown["source"].as_str()
        {
            remove(&mut shown, &["source"]);
        }
        Ok(shown)
    }
}

struct Project;

impl Project {
    /// Creating a project's own network adds it to its `networks`. It cannot be listed before that.
    async fn own_networks(api: &Api, project: &Value) -> Result<Vec<Value>, Error> {
        let networks: api::List<api::Network> = api.get(&["networks"]).await?;
        let own = networks
            .items
            .into_iter()
            .filter(|network| network.project.as_deref() == project["name"].as_str());
        Ok(own.map(|network| network.name.into()).collect())
    }

    fn to_patch(mut wanted: Value) -> Value {
        remove(&mut wanted, &["name"]);
        // In a request, a limit that is left out would stay.
        if let Some(quota) = wanted.get_mut("quota").and_then(Value::as_object_mut) {
            for limit in fields_of::<api::QuotaPatch>().into_keys() {
                quota.entry(limit).or_insert(Value::Null);
            }
        }
        wanted
    }
}

#[async_trait]
impl Kind for Project {
    fn noun(&self) -> &'static str {
        "project"
    }

    fn collection(&self) -> &'static str {
        "projects"
    }

    fn creation(&self) -> Creation {
        Creation::Complete
    }

    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::ProjectPatch>();
        fields.insert("name".to_owned(), Field::new(Shape::Text, Role::Required, ""));
        set_on_change(&mut fields, &["name"], OnChange::Replace);
        for list in ["networks", "images", "members"] {
            field(&mut fields, list).ignore_order();
        }
        field(&mut fields, "quota").make_exact();
        fields
    }

    async fn to_attributes(
        &self,
        api: &Api,
        mut shown: Value,
        previous: &Value,
    ) -> Result<Value, Error> {
        let own = Self::own_networks(api, &shown).await?;
        let listed = previous["networks"].as_array().map_or(&[][..], Vec::as_slice);
        retain(&mut shown["networks"], |name| !own.contains(name) || listed.contains(name));
        Ok(shown)
    }

    fn creation_body(&self, wanted: Value) -> Value {
        json!({ "name": wanted["name"].clone(), "settings": Self::to_patch(wanted) })
    }

    async fn update(
        &self,
        api: &Api,
        id: &str,
        mut wanted: Value,
        prior: &Value,
    ) -> Result<Option<Request>, Error> {
        if let Some(networks) = wanted.get_mut("networks").and_then(Value::as_array_mut) {
            networks.extend(Self::own_networks(api, prior).await?);
        }
        Ok(Some(Request::new(Method::PATCH, &["projects", id]).with_body(Self::to_patch(wanted))))
    }
}

struct Token;

#[async_trait]
impl Kind for Token {
    fn noun(&self) -> &'static str {
        "token"
    }

    fn collection(&self) -> &'static str {
        "tokens"
    }

    fn id_field(&self) -> &'static str {
        "id"
    }

    fn creation(&self) -> Creation {
        Creation::Object
    }

    fn fields(&self) -> Fields {
        let mut fields = fields_of::<api::NewToken>();
        set_on_change(&mut fields, &["description", "right", "project", "user"], OnChange::Replace);
        set_on_change(&mut fields, &["valid_days"], OnChange::ReplaceUnlessImported);
        add_outputs(&mut fields, fields_of::<api::Token>(), &["expires"]);
        let secret = Field::new(Shape::Text, Role::Output, "Null for an imported token.");
        fields.insert("secret".to_owned(), secret.secret());
        fields
    }
}

/// The attributes of a kind, with `id`.
pub(crate) fn all_fields(kind: &dyn Kind) -> Fields {
    let mut id = Field::new(Shape::Text, Role::Output, &format!("Its {}.", kind.id_field()));
    id.on_change = OnChange::Replace;
    let mut fields = kind.fields();
    fields.insert("id".to_owned(), id);
    fields
}

/// Reads the attributes of an object by its name or id; `None` if there is no such object.
pub(crate) async fn read(
    kind: &dyn Kind,
    api: &Api,
    key: &str,
    previous: &Value,
) -> Result<Option<Value>, Error> {
    let Some(shown) = api.find(&[kind.collection(), key]).await? else { return Ok(None) };
    let mut attributes = kind.to_attributes(api, shown, previous).await?;
    attributes["id"] = attributes[kind.id_field()].clone();
    for (name, old) in previous.as_object().into_iter().flatten() {
        let stays = match attributes.get(name) {
            None => true,
            // A configuration has these words for what the API shows as null.
            Some(Value::Null) => *old == "" || *old == "none" || *old == 0,
            Some(Value::String(new)) if name == "name" => {
                old.as_str().is_some_and(|old| old.eq_ignore_ascii_case(new))
            }
            Some(_) => false,
        };
        if stays {
            attributes[name] = old.clone();
        }
    }
    Ok(Some(attributes))
}
