//! Entry points for deletes and trace pins.

use tricord_model::{DeletionSpec, Tenant};
use tricord_runtime::now_ms;

use crate::delete_command::delete_in_shards;
use crate::engine::Engine;
use crate::error::Error;
use crate::tags::check_deletion;

/// Applies a client's `deletion` on all shards, unless it selects by tags. Downsampled series lose whole
/// intervals.
///
/// # Errors
/// [`Error::BadData`] if `deletion` mentions a tag, the error from loading the tag tables, and the errors of
/// [`delete_unchecked`].
pub async fn delete(engine: &Engine, tenant: &Tenant, deletion: &DeletionSpec) -> Result<(), Error> {
    check_deletion(engine, tenant, deletion).await?;
    // Widen the delete here, so that all shards get the same time range. Series without a rule are unaffected.
    for cutoff in engine.settings().retention.downsampling().cutoffs(tenant, now_ms()) {
        if let Some(widened) = cutoff.widen(deletion) {
            delete_unchecked(engine, tenant, &widened).await?;
        }
    }
    delete_unchecked(engine, tenant, deletion).await
}

/// Like [`delete`], for a `deletion` that the proxy built from stored labels. The check for tags would reject a
/// pin query in which a label value, such as a service name, equals the name of a tag.
///
/// # Errors
/// Names the shards that did not acknowledge the delete, and the reasons. The other shards have applied it.
pub async fn delete_unchecked(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<(), Error> {
    delete_in_shards(engine, tenant, deletion, |_, _| true).await
}
