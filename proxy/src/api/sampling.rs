//! Jaeger's remote sampling API, over HTTP and gRPC.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde_json::{Value, json};
use tricord_api::types::agents::{AgentIdentity, SamplingRates};
use tricord_api::{BindEndpoint, routes};
use tricord_engine::Error;
use tricord_model::Tenant;

use self::pb::sampling_manager_server::{SamplingManager, SamplingManagerServer};
use super::context::read_tenants;
use super::grpc;
use super::params::RequestParams;
use super::reply::error_response_with_body;
use crate::state::Proxy;

#[allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic)]
mod pb {
    tonic::include_proto!("jaeger.api_v2");
}

type DefaultRateFn = Arc<dyn Fn(&Tenant, &str) -> f64 + Send + Sync>;

#[derive(Clone)]
struct SamplingService {
    proxy: Proxy,
    default_rate: DefaultRateFn,
}

impl Proxy {
    /// Returns the remote sampling routes. `default_rate` returns the rate of a tenant's service that no agent
    /// policy selects.
    pub fn sampling_router(
        &self,
        default_rate: impl Fn(&Tenant, &str) -> f64 + Send + Sync + 'static,
    ) -> Router {
        let service = SamplingService { proxy: self.clone(), default_rate: Arc::new(default_rate) };
        let http: Router =
            Router::new().bind(&routes::agents::SAMPLING, get_strategy).with_state(service.clone());
        http.merge(grpc::route(self, SamplingManagerServer::new(service)))
    }
}

impl SamplingService {
    /// Fails if the policies are unknown. Samplers then keep their rate, whereas the default may be far higher.
    async fn rates(&self, headers: &HeaderMap, sampler: AgentIdentity) -> Result<SamplingRates, Error> {
        if sampler.service.is_empty() {
            return Err(Error::BadData("missing service parameter; use /sampling?service=NAME".to_owned()));
        }
        let tenants = read_tenants(headers)?;
        let tenant = tenants.single()?;
        let rates = self.proxy.control_plane().sampling_rates(tenant, &sampler).await?;
        Ok(rates.unwrap_or_else(|| SamplingRates {
            rate: (self.default_rate)(tenant, &sampler.service),
            ..SamplingRates::default()
        }))
    }
}

async fn get_strategy(State(sampling): State<SamplingService>, uri: Uri, headers: HeaderMap) -> Response {
    let params = RequestParams::parse(&[uri.query().unwrap_or_default().as_bytes()]);
    let [service, instance, environment, version] =
        ["service", "instance", "environment", "version"].map(|name| params.get(name).to_owned());
    match sampling.rates(&headers, AgentIdentity { service, instance, environment, version }).await {
        Ok(rates) => Json(render_strategy(&rates)).into_response(),
        Err(error) => error_response_with_body(&error, |_| Json(json!({ "error": error.to_string() }))),
    }
}

fn render_strategy(rates: &SamplingRates) -> Value {
    let mut strategy =
        json!({ "strategyType": "PROBABILISTIC", "probabilisticSampling": { "samplingRate": rates.rate } });
    if !rates.operations.is_empty() {
        let operations = rates.operations.iter().map(
            |(name, rate)| json!({ "operation": name, "probabilisticSampling": { "samplingRate": rate } }),
        );
        strategy["operationSampling"] = json!({
            "defaultSamplingProbability": rates.rate,
            "defaultLowerBoundTracesPerSecond": 0,
            "perOperationStrategies": Value::Array(operations.collect()),
        });
    }
    strategy
}

#[tonic::async_trait]
impl SamplingManager for SamplingService {
    async fn get_sampling_strategy(
        &self,
        request: tonic::Request<pb::StrategyRequest>,
    ) -> Result<tonic::Response<pb::Strategy>, tonic::Status> {
        let (metadata, _, pb::StrategyRequest { service }) = request.into_parts();
        let rates =
            self.rates(&metadata.into_headers(), AgentIdentity { service, ..Default::default() }).await;
        let SamplingRates { rate, operations } = rates.map_err(|error| grpc::error_to_status(&error))?;
        let probability = |rate: f64| Some(pb::Probability { rate });
        let strategies: Vec<_> = operations
            .into_iter()
            .map(|(operation, rate)| pb::OperationStrategy { operation, probability: probability(rate) })
            .collect();
        let operations =
            (!strategies.is_empty()).then_some(pb::OperationStrategies { default_rate: rate, strategies });
        Ok(tonic::Response::new(pb::Strategy { probability: probability(rate), operations }))
    }
}
