//! A faster encoding of operation statistics, which inspection reads every minute. It has no field names and each resource only
//! once. It may change in any release, so only a reader in the same process receives it.

use tricord_model::Labels;
use tricord_model::codec::Writer;

use super::{encoding_error, from_msgpack};
use crate::error::Error;
use crate::operation_stats::{OperationCells, OperationKey, OperationStats};

/// The first byte of a body in this encoding.
pub(super) const OPERATION_STATS_KIND: u8 = 255;

/// A resource and its operations, whose keys have no resource.
type ResourceOperations<Cells> = (Labels, Vec<(OperationKey, Cells)>);

pub(super) fn write_operation_stats(stats: &OperationStats, out: &mut Writer<'_>) -> Result<(), Error> {
    let no_resource = Labels::default();
    let mut resources: Vec<ResourceOperations<&OperationCells>> = Vec::new();
    for operations in stats.operations.chunk_by(|(a, _), (b, _)| a.resource == b.resource) {
        let stripped = operations
            .iter()
            .map(|(key, cells)| (OperationKey { resource: no_resource.clone(), ..key.clone() }, cells));
        resources.push((operations[0].0.resource.clone(), stripped.collect()));
    }

    let totals = OperationStats { operations: Vec::new(), ..*stats };
    out.u8(OPERATION_STATS_KIND);
    out.bytes(&rmp_serde::to_vec(&(totals, resources)).map_err(|error| encoding_error(&error))?);
    Ok(())
}

pub(super) fn read_operation_stats(bytes: &[u8]) -> Result<OperationStats, Error> {
    let (mut stats, resources): (OperationStats, Vec<ResourceOperations<OperationCells>>) =
        from_msgpack(bytes)?;
    for (resource, operations) in resources {
        let restore = |(key, cells): (OperationKey, OperationCells)| {
            (OperationKey { resource: resource.clone(), ..key }, cells)
        };
        stats.operations.extend(operations.into_iter().map(restore));
    }
    Ok(stats)
}
