//! Logs and counts panics, including those that happen after a handler has returned its response.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use futures::FutureExt;
use hyper::body::Frame;
use prometheus_client::metrics::counter::Counter;
use tricord_engine::Error;
use tricord_http_server::panic_message;

/// Logs and counts a panic, and returns the error for the client.
pub(crate) fn record_panic(panic: &(dyn Any + Send), panics: &Counter) -> Error {
    panics.inc();
    let text = panic_message(panic);
    tracing::error!(panic = text, "a request panicked; this is a bug");
    Error::Internal(format!("unexpected error: {text}"))
}

/// Runs a task that produces a streamed response, and records a panic in it.
pub(crate) async fn guard_task(task: impl Future<Output = ()>, panics: Counter) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        record_panic(&*panic, &panics);
    }
}

/// Makes a streamed body record a panic and end with an error, so that the client sees an incomplete
/// response. A body of known size is already in memory and is returned unchanged.
pub(crate) fn guard_body(body: Body, panics: Counter) -> Body {
    if body.size_hint().exact().is_some() { body } else { Body::new(GuardedBody { body, panics }) }
}

struct GuardedBody {
    body: Body,
    panics: Counter,
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        match catch_unwind(AssertUnwindSafe(|| Pin::new(&mut this.body).poll_frame(context))) {
            Ok(frame) => frame,
            Err(panic) => {
                this.body = Body::empty();
                Poll::Ready(Some(Err(axum::Error::new(record_panic(&*panic, &this.panics)))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn counts_panic_in_task() {
        let panics: Counter = Counter::default();
        guard_task(async {}, panics.clone()).await;
        assert_eq!(panics.get(), 0);
        guard_task(async { panic!("the task failed") }, panics.clone()).await;
        assert_eq!(panics.get(), 1);
    }
}
