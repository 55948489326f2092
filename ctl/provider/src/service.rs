//! Answers the calls of protocol 6. It knows no kind of resource beyond its name.
//!
//! A call that fails returns the prior state, so that OpenTofu forgets nothing.

use crate::{
    app::App,
    configured, data,
    network::{Forward, RuleResource},
    protocol::{
        Applied, Attribute, Capabilities, Change, Checked, Diagnostic, DynamicValue, Import, Imported,
        ImportedResource, Named, Planned, Read, Refresh, Schema, Schemas, Upgrade, WithValue,
    },
    resource::{Claims, Job, Resource, Result},
    schema::{BOOL, STRING},
    setting::SETTINGS,
    template::Template,
    value::{Object, decode, encode, is_known, object},
    vm::Vm,
};
use prost::{DecodeError, Message as _};
use serde_json::Value;
use std::cell::{OnceCell, RefCell};
use tokio_util::sync::CancellationToken;
use waifuctl::managed::{Cluster, Error};
use waifud_api::exit::Exit;

const PREFIX: &str = "waifud_";

/// The encoded response; none if the provider does not have the method.
type Answer = std::result::Result<Option<Vec<u8>>, DecodeError>;

#[derive(Default)]
pub(crate) struct Service {
    cluster: RefCell<Option<Cluster>>,
    stop: CancellationToken,
    claims: Claims,
    /// Why a refresh could not read the cluster. The plan has failed then, so the other resources need not wait for their timeouts.
    outage: OnceCell<Error>,
    cluster_id: tokio::sync::OnceCell<String>,
}

impl Service {
    pub(crate) async fn answer(&self, method: &str, request: &[u8]) -> Answer {
        Ok(Some(match method {
            "GetProviderSchema" => schemas().encode_to_vec(),
            "ValidateProviderConfig" | "ValidateDataResourceConfig" => Vec::new(),
            "ConfigureProvider" => checked(self.configure(WithValue::decode(request)?.value)),
            "StopProvider" => {
                self.stop.cancel();
                Vec::new()
            }
            "ReadDataSource" => {
                let name = Named::decode(request)?.type_name;
                let config = WithValue::decode(request)?.value;
                let read = async |job: &Job| data::read(job, &name, decode(config)?.unwrap_or_default()).await;
                let (state, diagnostics) = self.job(read).await;
                Read { state: Some(encode(state)), diagnostics, private: Vec::new() }.encode_to_vec()
            }
            _ => {
                return match Named::decode(request)?.type_name.trim_start_matches(PREFIX) {
                    name if name == Vm.name() => self.about(&Vm, method, request).await,
                    name if name == App.name() => self.about(&App, method, request).await,
                    name if name == Template.name() => self.about(&Template, method, request).await,
                    name if name == Forward.name() => self.about(&Forward, method, request).await,
                    name if name == RuleResource.name() => self.about(&RuleResource, method, request).await,
                    name => match SETTINGS.iter().find(|setting| setting.name() == name) {
                        Some(setting) => self.about(setting, method, request).await,
                        None => Ok(None),
                    },
                };
            }
        }))
    }

    async fn about(&self, resource: &impl Resource, method: &str, request: &[u8]) -> Answer {
        Ok(Some(match method {
            "ValidateResourceConfig" => checked(
                decode(WithValue::decode(request)?.value)
                    .and_then(|config| resource.validate(&config.unwrap_or_default())),
            ),
            "UpgradeResourceState" => {
                let stored = Upgrade::decode(request)?.state.unwrap_or_default().json;
                let state = serde_json::from_slice(&stored).map(|state| complete(resource, object(state)));
                let diagnostics = state.as_ref().err().map(|error| Diagnostic::error(&error.to_string()));
                let diagnostics = Vec::from_iter(diagnostics);
                Read { state: Some(encode(state.ok())), diagnostics, private: Vec::new() }.encode_to_vec()
            }
            "ReadResource" => {
                let Refresh { prior, mut private } = Refresh::decode(request)?;
                let read = async |job: &Job| self.read(resource, job, prior.clone(), &mut private).await;
                let (state, diagnostics) = self.job(read).await;
                Read { state: state.or(prior), diagnostics, private }.encode_to_vec()
            }
            "ImportResourceState" => {
                let id = Import::decode(request)?.id;
                let (state, diagnostics) = self.job(async |job| resource.import(job, &id).await).await;
                let state = state.map(|state| encode(Some(with_record(resource, state, &Object::new()))));
                let imported =
                    state.map(|state| ImportedResource { type_name: type_name(resource), state: Some(state) });
                Imported { resources: Vec::from_iter(imported), diagnostics }.encode_to_vec()
            }
            "PlanResourceChange" => {
                let change = Change::decode(request)?;
                let mut private = change.private.clone();
                let plan = async |job: &Job| {
                    self.check_cluster(job, &mut private).await?;
                    plan(resource, job, change).await
                };
                let (state, diagnostics) = self.job(plan).await;
                Planned { state, diagnostics, private }.encode_to_vec()
            }
            "ApplyResourceChange" => {
                let change = Change::decode(request)?;
                let (prior, mut private) = (change.prior.clone(), change.private.clone());
                let apply = async |job: &Job| {
                    self.check_cluster(job, &mut private).await?;
                    apply(resource, job, change).await
                };
                let (state, diagnostics) = self.job(apply).await;
                Applied { state: state.or(prior), diagnostics, private }.encode_to_vec()
            }
            _ => return Ok(None),
        }))
    }

    fn configure(&self, config: Option<DynamicValue>) -> Result<()> {
        let config = Value::from(decode(config)?.unwrap_or_default());
        if !is_known(&config) {
            return Err(Error::usage(
                "the provider's configuration is only known after the apply\nApply what it depends on first, with -target.",
            ));
        }
        self.cluster.replace(Some(Cluster::find(serde_json::from_value(config).map_err(Error::usage)?)?));
        Ok(())
    }

    /// Does work that needs the cluster. Returns its result unless it has failed, and its warnings and its error.
    async fn job<T>(&self, work: impl AsyncFnOnce(&Job) -> Result<T>) -> (Option<T>, Vec<Diagnostic>) {
        let call = self.cluster.borrow().as_ref().map(Cluster::call);
        let job = match call.unwrap_or_else(|| Err(Error::usage("the provider is not configured"))) {
            Ok(call) => Job::new(call, self.stop.clone(), self.claims.clone()),
            Err(error) => return (None, vec![Diagnostic::error(&error.text)]),
        };
        let end = work(&job).await;
        let mut diagnostics: Vec<_> = job.into_warnings().iter().map(|text| Diagnostic::warning(text)).collect();
        diagnostics.extend(end.as_ref().err().map(|error| Diagnostic::error(&error.text)));
        (end.ok(), diagnostics)
    }

    /// Ties a resource to its cluster. In another one, its VM would count as deleted, and `destroy` would delete a namesake.
    async fn check_cluster(&self, job: &Job, known: &mut Vec<u8>) -> Result<()> {
        let ask = || self.unless_down(async { Ok(job.client().cluster().await?.value.id.to_string()) });
        let id = self.cluster_id.get_or_try_init(ask).await?;
        if !known.is_empty() && known != id.as_bytes() {
            return Err(Error::usage(format!(
                "this resource is in the cluster {}, but {} belongs to the cluster {id}\n\
                 Check the provider's host and context, WAIFU_HOST, and waifuctl context list.\n\
                 If its cluster is gone for good: tofu state rm 'ADDRESS'",
                String::from_utf8_lossy(known),
                job.client().endpoint()
            )));
        }
        *known = id.clone().into_bytes();
        Ok(())
    }

    async fn unless_down<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        if let Some(error) = self.outage.get() {
            return Err(error.clone());
        }
        read.await.inspect_err(|error| {
            if matches!(error.exit, Exit::NoQuorum | Exit::Unreachable) {
                self.outage.get_or_init(|| error.clone());
            }
        })
    }

    async fn read(
        &self,
        resource: &impl Resource,
        job: &Job,
        prior: Option<DynamicValue>,
        cluster: &mut Vec<u8>,
    ) -> Result<DynamicValue> {
        self.check_cluster(job, cluster).await?;
        let prior = decode(prior)?.unwrap_or_default();
        let state = self.unless_down(resource.read(job, &prior)).await?;
        Ok(encode(state.map(|state| with_record(resource, state, &prior))))
    }
}

async fn plan(resource: &impl Resource, job: &Job, change: Change) -> Result<DynamicValue> {
    let prior = decode(change.prior)?;
    Ok(encode(match decode(change.config)? {
        Some(config) => Some(resource.plan(job, prior.as_ref(), &config).await?),
        None => resource.plan_deletion(job, &prior.unwrap_or_default()).await.map(|()| None)?,
    }))
}

async fn apply(resource: &impl Resource, job: &Job, change: Change) -> Result<DynamicValue> {
    let prior = decode(change.prior)?;
    let Some(mut planned) = decode(change.planned)? else {
        return resource.delete(job, &prior.unwrap_or_default()).await.map(|()| encode(None));
    };
    let mut results =
        resource.apply(job, prior.as_ref(), &planned, &decode(change.config)?.unwrap_or_default()).await?;
    // OpenTofu takes any other difference from the plan as a fault. The next refresh shows it as drift.
    for (name, value) in planned.iter_mut().filter(|(_, value)| !is_known(value)) {
        *value = results.remove(name).unwrap_or_default();
    }
    Ok(encode(Some(planned)))
}

/// A state with exactly the attributes of the schema, also if another version of the provider has written it.
fn complete(resource: &impl Resource, mut state: Object) -> Object {
    resource
        .attributes()
        .into_iter()
        .map(|Attribute { name, .. }| (name.clone(), state.remove(&name).unwrap_or_default()))
        .collect()
}

/// A complete state with the prior record of the configured attributes, which only a plan changes.
fn with_record(resource: &impl Resource, mut state: Object, prior: &Object) -> Object {
    state.insert(configured::NAME.to_owned(), prior.get(configured::NAME).cloned().unwrap_or_default());
    complete(resource, state)
}

fn type_name(resource: &impl Resource) -> String {
    format!("{PREFIX}{}", resource.name())
}

fn checked(result: Result<()>) -> Vec<u8> {
    Checked { diagnostics: Vec::from_iter(result.err().map(|error| Diagnostic::error(&error.text))) }.encode_to_vec()
}

pub(crate) fn schemas() -> Schemas {
    fn of(resource: &impl Resource) -> (String, Schema) {
        (type_name(resource), Schema::new(resource.about(), resource.attributes()))
    }
    let option = |name, description| Attribute::option(name, STRING, description);
    let options = vec![
        option(
            "host",
            "`https://host:7443` or `unix:/path`. Of several, separated by commas, the first that answers is used.",
        ),
        option("context", "A context of `waifuctl`, with its hosts, token and CA."),
        Attribute { sensitive: true, ..option("token", "An API token.") },
        option("token_file", "A file with an API token. It overrides `token`."),
        option("ca_file", "A file with the certificate of the cluster's CA. No other CA is trusted then."),
        option(
            "timeout",
            "How long to wait for one VM, such as `90s` or `1h`. The default is that of `waifuctl`, `5m`.",
        ),
        Attribute::option("unchecked", BOOL, "Whether user-data that fails its check is stored with a warning."),
    ];
    let about = "Without `host` and `context`, it finds the cluster as `waifuctl` does: in the variables `WAIFU_*`, in the \
                 default context, or at the local socket.";
    Schemas {
        provider: Some(Schema::new(about, options)),
        resources: SETTINGS
            .iter()
            .map(of)
            .chain([of(&Vm), of(&App), of(&Template), of(&Forward), of(&RuleResource)])
            .collect(),
        data_sources: data::schemas().into(),
        capabilities: Some(Capabilities { plan_destroy: true }),
    }
}
