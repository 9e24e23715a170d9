//! Runs a fragment on a Prometheus, Loki or Tempo member.

use std::time::Duration;

use http::Method;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tricord_engine::Error;
use tricord_engine::federation::{MemberError, MemberRequest, MemberResponse};
use tricord_engine::resources::{QueryResources, estimate_partial_bytes};
use tricord_engine::scatter::CallReport;
use tricord_foreign_backends::{
    BackendOptions, BackendRequest, BackendResponse, BackendResult, BackendTransport, Error as BackendError,
};
use tricord_fragment::Partial;

use crate::transport::{HttpRequest, HttpResponse, MemberTransport};

/// The partials of responses up to this total size are measured on the async threads.
const MAX_INLINE_BYTES: u64 = 256 << 10;

/// The requests of one fragment.
struct FragmentTransport<'a> {
    transport: &'a MemberTransport,
    request: &'a MemberRequest,
    usage: &'a Mutex<TransportUsage>,
    /// The position of the only address that this transport uses.
    address: Option<usize>,
    replicas: Vec<Self>,
    /// After this time, the response of one replica suffices.
    replica_deadline: Instant,
}

#[derive(Default)]
struct TransportUsage {
    received_bytes: u64,
    resources: QueryResources,
    /// A limit of the entry point that a response exceeded. [`BackendError`] would lose its kind.
    error: Option<Error>,
}

#[async_trait::async_trait]
impl BackendTransport for FragmentTransport<'_> {
    async fn send(&self, request: BackendRequest) -> Result<BackendResponse, BackendError> {
        let BackendRequest { method, path, headers, body, max_response_bytes } = request;
        let body = (method != Method::GET).then_some(body);
        let http_request = HttpRequest { path, headers, body, max_response_bytes, address: self.address };
        let result = self.transport.send(&self.request.tenant, http_request, &self.request.memory).await;
        let mut usage = self.usage.lock();
        match result {
            Ok(HttpResponse { status, headers, body, resources }) => {
                usage.received_bytes += body.len() as u64;
                usage.resources.join(resources);
                Ok(BackendResponse { status, headers, body })
            }
            Err(MemberError::Unavailable(reason)) => Err(BackendError::Unavailable(reason)),
            Err(MemberError::Query(error)) => {
                let reason = error.to_string();
                usage.error = Some(error);
                Err(BackendError::Rejected(reason))
            }
        }
    }

    fn replicas(&self) -> Vec<&dyn BackendTransport> {
        self.replicas.iter().map(|replica| replica as &dyn BackendTransport).collect()
    }

    async fn wait_for_slow_replicas(&self) {
        sleep_until(self.replica_deadline).await;
    }
}

pub(crate) async fn execute(
    transport: &MemberTransport,
    options: BackendOptions,
    request: &MemberRequest,
    timeout: Duration,
) -> Result<MemberResponse, MemberError> {
    let usage = Mutex::new(TransportUsage::default());
    let mut failover = FragmentTransport {
        transport,
        request,
        usage: &usage,
        address: None,
        replicas: Vec::new(),
        replica_deadline: Instant::now() + timeout / 2,
    };
    if transport.address_count() > 1 {
        for position in 0..transport.address_count() {
            let replica = FragmentTransport { address: Some(position), replicas: Vec::new(), ..failover };
            failover.replicas.push(replica);
        }
    }

    let result = tricord_foreign_backends::execute(&failover, options, &request.fragment).await;
    let TransportUsage { received_bytes, mut resources, error } = std::mem::take(&mut *usage.lock());
    let BackendResult { mut partials, warnings, is_incomplete } = match result {
        Ok(result) => result,
        Err(BackendError::Unavailable(reason)) => return Err(MemberError::Unavailable(reason)),
        Err(BackendError::Unsupported(reason)) => return Err(Error::BadData(reason).into()),
        Err(BackendError::Rejected(reason)) => return Err(error.unwrap_or(Error::Execution(reason)).into()),
    };
    let mut call = CallReport { bytes: received_bytes, ..CallReport::default() };
    for partial in &mut partials {
        call.stats.add(&std::mem::take(&mut partial.stats));
    }
    let measure = move || (estimate_bytes(&partials), partials);
    let (bytes, partials) = tricord_runtime::blocking_when(received_bytes > MAX_INLINE_BYTES, measure).await;
    resources.resize(bytes, &request.memory)?;
    Ok(MemberResponse {
        partials,
        calls: vec![call],
        missing: Vec::new(),
        is_incomplete,
        warnings,
        omitted_members: Vec::new(),
        resources,
    })
}

fn estimate_bytes(partials: &[Partial]) -> u64 {
    let estimate =
        |partial: &Partial| estimate_partial_bytes(partial, partial.body.encoded_len().unwrap_or(0));
    partials.iter().map(estimate).sum()
}
