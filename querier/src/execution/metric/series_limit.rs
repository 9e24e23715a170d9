//! Applies a series limit before samples are read, so that series beyond the limit cost nothing.

use tricord_model::{Labels, Matcher};
use tricord_storage::Reader;
use tricord_wire::Error;

use crate::execution::limit::LimitCutoff;

/// How many times as many series are looked at where too few of the first ones had a value.
const MORE: u64 = 8;

/// Runs over as few series as it takes to find the first ones that satisfy the matchers. `run` is given the series behind
/// which nothing is wanted, and says how many it has found; it runs again where these are too few. `cutoff` tells behind
/// which series the batches before have enough already.
pub(super) fn run_over_first<T>(
    reader: &Reader,
    (matchers, range): (&Vec<Matcher>, (i64, i64)),
    first: u64,
    cutoff: &LimitCutoff,
    mut run: impl FnMut(Option<&Labels>) -> Result<(T, u64), Error>,
) -> Result<T, Error> {
    if let Some(last) = cutoff.last() {
        return Ok(run(Some(&last))?.0);
    }
    let mut wanted = first;
    loop {
        let series = reader.series(std::slice::from_ref(matchers), range, wanted, None)?;
        let last = if series.len() as u64 >= wanted { series.last() } else { None };
        let (result, found) = run(last)?;
        if last.is_none() || found >= first {
            return Ok(result);
        }
        wanted = wanted.saturating_mul(MORE);
    }
}
