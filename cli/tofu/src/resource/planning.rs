//! Finds what a configuration changes, and shows the cluster's plan for that.

use std::collections::BTreeMap;

use gantry_api::Plan;
use gantry_http::reqwest::StatusCode;
use serde_json::{Value, json};
use tf_provider::value::ValueAny;
use tf_provider::{AttributePath, Diagnostics};

use super::{Managed, id_of};
use crate::api::{Error, Request};
use crate::blocks::may_keep;
use crate::kinds::Creation;
use crate::schema::{OnChange, Role};
use crate::values::{covers, get, has_unknowns, to_json, with_unknowns};

impl Managed {
    pub(super) async fn plan_creation(
        &self,
        diags: &mut Diagnostics,
        config: &ValueAny,
    ) -> Result<ValueAny, Error> {
        if self.can_plan(config) {
            let request = self.creation_request(config);
            self.show_plan(diags, config, request).await?;
        }
        Ok(with_unknowns(&self.shape(), config))
    }

    /// Returns the planned state, and the attributes that need a replacement.
    pub(super) async fn plan_change(
        &self,
        diags: &mut Diagnostics,
        prior: &ValueAny,
        config: &ValueAny,
        is_imported: bool,
    ) -> Result<(ValueAny, Vec<AttributePath>), Error> {
        let mut changes = BTreeMap::new();
        let mut replaced = Vec::new();
        for (name, field) in &self.fields {
            let (old, new) = (get(prior, name), get(config, name));
            if field.is_block() && *new == ValueAny::Null && *old != ValueAny::Null {
                let summary = format!("The {name} of {} will not be managed", self.label(prior));
                diags.root_warning(summary, "Without any such block, they stay as they are.");
                changes.insert(name, ValueAny::Null);
            }
            if *new == ValueAny::Null || covers(&field.shape, old, new) {
                continue;
            }
            let is_set = *old != ValueAny::Null;
            if may_keep(&field.shape, old, new)
                && (field.on_change == OnChange::Ignore
                    || self.has_already(prior, name, new).await?)
            {
                continue;
            }
            changes.insert(name, with_unknowns(&field.shape, new));
            if field.on_change == OnChange::Replace
                || (field.on_change == OnChange::ReplaceUnlessImported && (is_set || !is_imported))
            {
                replaced.push(AttributePath::new(name.clone()));
            }
        }
        if changes.is_empty() {
            return Ok((prior.clone(), replaced));
        }
        if replaced.is_empty()
            && self.can_plan(config)
            && let Some(request) = self.update_request(prior, to_json(config)).await?
        {
            self.show_plan(diags, config, request).await?;
        }
        let planned = self.fields.iter().map(|(name, field)| {
            let may_follow = field.role == Role::Output && field.on_change == OnChange::Update;
            let kept = if may_follow { ValueAny::Unknown } else { get(prior, name).clone() };
            (name.clone(), changes.remove(name).unwrap_or(kept))
        });
        Ok((ValueAny::Map(planned.collect()), replaced))
    }

    fn can_plan(&self, config: &ValueAny) -> bool {
        self.kind.creation() == Creation::Job && !has_unknowns(config)
    }

    async fn update_request(
        &self,
        prior: &ValueAny,
        wanted: Value,
    ) -> Result<Option<Request>, Error> {
        self.kind.update(self.connection.api()?, id_of(prior), wanted, &to_json(prior)).await
    }

    /// Asks the cluster whether a value is only another spelling or order of the current one.
    async fn has_already(
        &self,
        prior: &ValueAny,
        name: &str,
        value: &ValueAny,
    ) -> Result<bool, Error> {
        if !self.can_plan(value) {
            return Ok(false);
        }
        let mut wanted = json!({ "name": to_json(get(prior, "name")) });
        wanted[name] = to_json(value);
        let Some(request) = self.update_request(prior, wanted).await? else { return Ok(false) };
        match self.connection.api()?.plan(request).await {
            Ok(plan) => Ok(!plan.changed),
            Err(Error::Refused(problem)) if problem.status < 500 && problem.status != 429 => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Most refusals are only warnings, because other changes of the same run may remove their
    /// causes. OpenTofu shows one warning for each summary, so the summaries name the object.
    async fn show_plan(
        &self,
        diags: &mut Diagnostics,
        config: &ValueAny,
        request: Request,
    ) -> Result<(), Error> {
        let label = self.label(config);
        match self.connection.api()?.plan(request).await {
            Ok(plan) if !plan.changed => {}
            Ok(plan) => diags.root_warning(format!("Gantry's plan for {label}"), describe(&plan)),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => diags.root_warning(
                format!("Gantry cannot plan {label} yet"),
                format!(
                    "{error}\n\nThis is expected if the same run creates or deletes that object \
                     first. Otherwise the apply will fail."
                ),
            ),
        }
        Ok(())
    }
}

/// Whether no other resource can make the request succeed.
fn is_final(error: &Error) -> bool {
    let Error::Refused(problem) = error else { return true };
    let names_other_object = |pointer: &str| {
        ["network", "rule_sets", "project", "cdrom", "ip"].iter().any(|word| pointer.contains(word))
    };
    let is_invalid = error.has_status(StatusCode::BAD_REQUEST) && error.has_code("wrong_input");
    error.has_status(StatusCode::UNAUTHORIZED)
        || (is_invalid
            && problem.pointer.as_deref().is_some_and(|pointer| !names_other_object(pointer)))
}

fn describe(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for op in &plan.ops {
        lines.push(op.title.clone());
        let texts = op.changes.iter().flat_map(|change| &change.texts).chain(&op.notes);
        lines.extend(texts.map(|text| format!("  {text}")));
    }
    lines.join("\n")
}
