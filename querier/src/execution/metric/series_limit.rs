//! Applies a series limit before samples are read, so that series beyond the limit cost nothing.

use tricord_model::{Labels, Matcher};
use tricord_storage::Reader;
use tricord_wire::Error;

use crate::execution::limit::LimitCutoff;

/// Growth factor for the number of series to read if too few had a value.
const MORE: u64 = 8;

/// Evaluates as few series as are needed to find the first `limit` results. `run` receives the last series to
/// read, and returns its result and the number of result series. If there are too few, `run` is repeated over
/// more series. A `cutoff` from earlier batches is used directly.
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
