//! `/api/v1/admin/receivers` and `/api/v1/admin/scrape-jobs`.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Json, Router};
use tricord_api::routes::{alertmanager, find as find_route, setup as routes};
use tricord_api::types::setup::{SetupDefinition, SetupEntry, SetupList};
use tricord_api::{ApiError, BindEndpoint, Endpoint, Envelope};
use tricord_auth::{RouteAccess, SetupRestriction, audit_detail};
use tricord_metadata_client::{ETag, Error, ErrorKind, Precondition};
use tricord_model::Tenant;
use tricord_runtime::blocking;

use crate::entry::{EntryKey, StoredEntry};
use crate::kind::EntryKind;
use crate::receivers::StoredReceivers;
use crate::scrape_jobs::StoredScrapeJobs;
use crate::section::{LoadedEntry, SectionRecord, SetupSection, to_yaml};

const MAX_NAME_BYTES: usize = 64;
const MAX_ENTRIES: usize = 500;

/// Returns the routes for a process with a proxy. They include `notifier_routes`, whose requests then see the receivers that
/// any proxy has stored.
pub fn routes(
    receivers: Arc<StoredReceivers>,
    scrape_jobs: Arc<StoredScrapeJobs>,
    notifier_routes: Router,
) -> Router {
    let notifier_routes =
        notifier_routes.route_layer(from_fn_with_state(Arc::clone(&receivers), refresh_receivers));
    let receiver_routes = Router::new()
        .bind(&routes::LIST_RECEIVERS, list::<StoredReceivers>)
        .bind(&routes::PUT_RECEIVER, put::<StoredReceivers>)
        .bind(&routes::DELETE_RECEIVER, delete::<StoredReceivers>)
        .with_state(receivers);
    let job_routes = Router::new()
        .bind(&routes::LIST_SCRAPE_JOBS, list::<StoredScrapeJobs>)
        .bind(&routes::PUT_SCRAPE_JOB, put::<StoredScrapeJobs>)
        .bind(&routes::DELETE_SCRAPE_JOB, delete::<StoredScrapeJobs>)
        .with_state(scrape_jobs);
    receiver_routes.merge(job_routes).merge(notifier_routes)
}

async fn refresh_receivers(
    State(receivers): State<Arc<StoredReceivers>>,
    request: Request,
    next: Next,
) -> Response {
    let route = find_route(request.method(), request.uri().path());
    let is_route = |endpoint: &Endpoint| route.is_some_and(|route| std::ptr::eq(route, &endpoint.route));

    // Links and health checks must not depend on the metadata group.
    let is_link = route.is_some_and(|route| route.access == RouteAccess::Public);
    let is_health_check = is_route(&alertmanager::HEALTHY) || is_route(&alertmanager::READY);
    // Posted alerts are routed later, so they only need their tenant to have a configuration.
    let posts_alerts = is_route(&alertmanager::POST_ALERTS);

    if !is_link
        && !is_health_check
        && let Ok(tenant) = receivers.tenant(request.headers())
        && !(posts_alerts && receivers.notifier.has_tenant(&tenant))
    {
        receivers.store().cluster.refresh_for_read(receivers.apply_change(&tenant)).await;
    }
    next.run(request).await
}

fn to_api_error(error: Error) -> ApiError {
    let status = match error.kind {
        ErrorKind::Conflict | ErrorKind::Limit => StatusCode::CONFLICT,
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    ApiError::new(status, error.message)
}

async fn list<S: SetupSection>(
    State(section): State<Arc<S>>,
    headers: HeaderMap,
    restriction: Option<Extension<SetupRestriction>>,
) -> Result<Envelope<SetupList>, ApiError> {
    let tenant = section.tenant(&headers)?;
    let loaded = section.store().load::<S>(&tenant).await.map_err(to_api_error)?;
    let exported: Vec<_> = loaded
        .iter()
        .map(|entry| entry.stored.for_export(&entry.decrypted.name, entry.decrypted.kind))
        .collect();

    let describe = |LoadedEntry { stored, etag, decrypted }| SetupEntry {
        name: decrypted.name,
        settings: stored.all_settings(),
        kind: stored.kind,
        secrets: stored.secret_names,
        etag: etag.to_string(),
        error: decrypted.error,
    };
    let list = SetupList {
        tenant: tenant.to_string(),
        entries: loaded.into_iter().map(describe).collect(),
        kinds: S::KINDS.iter().map(EntryKind::describe).collect(),
        read_only_reason: restriction.map(|Extension(reason)| reason.0),
        export: to_yaml(&S::render(&exported)),
    };
    Ok(Envelope::new(list, Vec::new()))
}

/// A change of one entry, whose preconditions hold.
struct EntryChange<'a, S> {
    section: &'a S,
    tenant: Tenant,
    name: &'a str,
    current: Option<(StoredEntry, ETag)>,
    entry_count: usize,
}

impl<'a, S: SetupSection> EntryChange<'a, S> {
    async fn begin(section: &'a S, name: &'a str, headers: &HeaderMap) -> Result<Self, ApiError> {
        let tenant = section.tenant(headers)?;
        audit_detail("tenant", tenant.as_str());

        let mut records = section.store().open::<S>(&tenant);
        records.refresh().await.map_err(to_api_error)?;
        let current = records.get(name).map_err(to_api_error)?.map(|(record, etag)| (record.0, etag));

        if current.is_some() && headers.contains_key(header::IF_NONE_MATCH) {
            return Err(ApiError::new(
                StatusCode::PRECONDITION_FAILED,
                format!("{name} exists; use another name"),
            ));
        }
        let precondition = Precondition::from_if_match(headers.get_all(header::IF_MATCH));
        if !precondition.is_satisfied(current.as_ref().map(|(_, etag)| *etag)) {
            return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, Precondition::FAILURE_MESSAGE));
        }
        Ok(Self { section, tenant, name, current, entry_count: records.names().count() })
    }

    /// Stores the entry, or deletes it.
    async fn commit(self, entry: Option<StoredEntry>) -> Result<StatusCode, ApiError> {
        let record = entry.map(|entry| SectionRecord(entry, PhantomData));
        let precondition =
            self.current.map_or(Precondition::Absent, |(_, etag)| Precondition::Matches(vec![etag]));

        let mut records = self.section.store().open::<S>(&self.tenant);
        if !records.write(self.name, record.as_ref(), &precondition).await.map_err(to_api_error)? {
            return Err(ApiError::new(StatusCode::CONFLICT, "another request has changed the entry; retry"));
        }

        // The change is durable, and the watcher repeats this step if it fails.
        let _ = self.section.apply_change(&self.tenant).await;
        Ok(StatusCode::NO_CONTENT)
    }
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_allowed = |character: char| character.is_alphanumeric() || "-_. ".contains(character);
    if name.len() > MAX_NAME_BYTES
        || !name.starts_with(char::is_alphanumeric)
        || !name.chars().all(is_allowed)
    {
        return Err(ApiError::bad_request(format!(
            "a name has up to {MAX_NAME_BYTES} letters, digits, spaces and the characters -_., and starts with a letter or digit"
        )));
    }
    Ok(())
}

/// Removes the references to the generated file from an error of its parser.
fn describe_invalid(error: &str) -> ApiError {
    let error = error.trim_start_matches("invalid Alertmanager file: ");
    ApiError::bad_request(error.split(" at line ").next().unwrap_or(error))
}

async fn put<S: SetupSection>(
    State(section): State<Arc<S>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Result<Json<SetupDefinition>, JsonRejection>,
) -> Result<StatusCode, ApiError> {
    // The error may quote a misplaced secret.
    let Json(definition) =
        body.map_err(|error| ApiError::bad_request(tricord_http_client::redact_value(&error.body_text())))?;
    check_name(&name)?;
    let kind = S::find_kind(&definition.kind).ok_or_else(|| {
        let names: Vec<&str> = S::KINDS.iter().map(|kind| kind.name).collect();
        ApiError::bad_request(format!("the kind must be one of {}", names.join(", ")))
    })?;
    audit_detail("kind", kind.name);
    audit_detail("secrets", if definition.secrets.is_some() { "replaced" } else { "kept" });

    let change = EntryChange::begin(&*section, &name, &headers).await?;
    if change.current.is_none() && change.entry_count >= MAX_ENTRIES {
        let message =
            format!("the limit of {MAX_ENTRIES} {} is reached; use a file", S::NAMESPACE.description);
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }

    let key_file = Arc::clone(&section.store().key_file);
    let has_secrets = definition.secrets.as_ref().is_some_and(|secrets| !secrets.is_empty());
    let keys = blocking(move || if has_secrets { key_file.read_or_create() } else { key_file.read() }).await;

    let collection = S::NAMESPACE.collection(&change.tenant);
    let key = EntryKey { collection: &collection, name: &name };
    let previous = change.current.as_ref().map(|(entry, _)| entry);
    let entry = StoredEntry::new(key, kind, definition, previous, &keys).map_err(ApiError::bad_request)?;

    let decrypted = entry.decrypt(key, kind, &keys);
    if let Some(error) = &decrypted.error {
        return Err(ApiError::bad_request(error));
    }
    S::validate(decrypted).map_err(|error| describe_invalid(&error))?;

    change.commit(Some(entry)).await
}

async fn delete<S: SetupSection>(
    State(section): State<Arc<S>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<StatusCode, ApiError> {
    let change = EntryChange::begin(&*section, &name, &headers).await?;
    if change.current.is_none() {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("{name:?} is not in the configuration store"),
        ));
    }
    change.commit(None).await
}
