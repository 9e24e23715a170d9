//! What the APIs for traces and logs have in common: a request's turn to ask data nodes, and its answer on its way out.

use std::borrow::Borrow;
use std::future::Future;
use std::time::Instant;

use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use tricord_fragment::{FragmentBody, QueryLimits};

use super::RequestContext;
use super::reply::{missing_text, name_left_out, name_missing, respond};
use crate::Proxy;
use crate::error::Error;
use crate::outgoing::{self, Parts, whole};
use crate::query::{Asking, QueryResources};
use crate::scatter::{MissingShard, ReplicaSelection, ScatterResult, Shards};

/// A successful answer without the envelope of Prometheus.
pub(super) struct ApiResponse {
    pub(super) content_type: &'static str,
    pub(super) body: Parts,
    /// Shards that had no live replica, or are damaged.
    pub(super) missing: Vec<MissingShard>,
    /// Spans of large traces for which it has no room.
    left_out: u64,
    /// What the answer holds until it has gone out.
    held: QueryResources,
}

impl Default for ApiResponse {
    fn default() -> Self {
        Self::parts("", whole(Vec::new()))
    }
}

impl ApiResponse {
    pub(super) fn json(value: &serde_json::Value) -> Self {
        Self::parts("application/json", whole(value.to_string().into_bytes()))
    }

    /// An answer that is written as it is sent.
    pub(super) fn parts(content_type: &'static str, body: Parts) -> Self {
        Self { content_type, body, missing: vec![], left_out: 0, held: QueryResources::default() }
    }

    /// Keeps what the queries hold until the answer has gone out.
    pub(super) fn holding(mut self, queries: impl Into<QueryResources>) -> Self {
        self.held = queries.into();
        self
    }

    /// Names how many spans of traces there is no room for.
    pub(super) fn leaving_out(mut self, spans: u64) -> Self {
        self.left_out = spans;
        self
    }

    pub(super) fn with_missing_shards(mut self, missing: Vec<MissingShard>) -> Self {
        self.missing = missing;
        self
    }
}

impl IntoResponse for ApiResponse {
    fn into_response(self) -> Response {
        let body = match outgoing::body(self.body, self.held) {
            Ok(body) => body,
            Err(error) => return respond(&error),
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        name_missing(headers, &self.missing);
        name_left_out(headers, self.left_out);
        response
    }
}

/// A request's turn to ask data nodes.
pub(super) struct Turn<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) context: &'a RequestContext,
    pub(super) deadline: Instant,
    /// The permit, and the memory of what was loaded for the answer.
    held: Mutex<QueryResources>,
}

impl From<Turn<'_>> for QueryResources {
    fn from(turn: Turn<'_>) -> Self {
        turn.held.into_inner()
    }
}

impl Proxy {
    /// Waits for a permit to ask data nodes.
    pub(super) async fn turn<'a>(&'a self, context: &'a RequestContext) -> Result<Turn<'a>, Error> {
        let deadline = Instant::now() + self.engine().bounds(&context.tenants).timeout;
        let permit = self.engine().enter(&context.tenants, deadline).await?;
        Ok(Turn { proxy: self, context, deadline, held: Mutex::new(QueryResources::new(permit)) })
    }

    /// Counts a request and its time by what came of it.
    pub(super) async fn observe_answer<E: Borrow<Error>>(
        &self,
        kind: &'static str,
        answer: impl Future<Output = Result<ApiResponse, E>>,
    ) -> Result<ApiResponse, E> {
        let started = Instant::now();
        let result = answer.await;
        let outcome = match &result {
            Ok(answer) if answer.missing.is_empty() && answer.left_out == 0 => "ok",
            Ok(_) => "partial",
            Err(error) => error.borrow().kind().as_str(),
        };
        self.count(kind, outcome, started);
        result
    }
}

impl Turn<'_> {
    pub(super) async fn run(
        &self,
        shards: Shards,
        spread: ReplicaSelection,
        body: FragmentBody,
    ) -> Result<ScatterResult, Error> {
        let limits = self.proxy.engine().bounds(&self.context.tenants).limits;
        self.run_within(limits, shards, spread, body).await
    }

    pub(super) async fn run_within(
        &self,
        limits: QueryLimits,
        shards: Shards,
        spread: ReplicaSelection,
        body: FragmentBody,
    ) -> Result<ScatterResult, Error> {
        let asking = Asking { limits, shards, spread, now_ms: self.context.now_ms, deadline: self.deadline };
        self.proxy.engine().ask(&self.context.tenants, body, &asking).await
    }

    /// Where an incomplete answer is allowed, which shards it lacks; else an error.
    pub(super) fn allow(&self, missing: Vec<MissingShard>) -> Result<Vec<MissingShard>, Error> {
        match missing.is_empty() || !self.context.denies_partial() {
            true => Ok(missing),
            false => Err(Error::Unavailable(missing_text(&missing))),
        }
    }

    /// Keeps memory until the answer has gone out.
    pub(super) fn hold(&self, held: QueryResources) {
        self.held.lock().join(held);
    }

    /// Counts what is held now, after something was computed or dropped.
    ///
    /// # Errors
    /// [`Error::Overloaded`] where there is no room for more.
    pub(super) fn resize(&self, bytes: u64) -> Result<(), Error> {
        self.held.lock().resize(bytes, &self.proxy.engine().memory)
    }
}
