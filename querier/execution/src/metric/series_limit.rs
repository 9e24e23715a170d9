//! Applies a series limit before samples are read, so that series beyond the limit cost nothing.

use tricord_model::{Labels, Matcher};
use tricord_storage::StoreReader;
use tricord_wire::Error;

use crate::limit::LimitCutoff;

/// Growth factor for the number of series to read if too few had a value.
const GROWTH_FACTOR: u64 = 8;

/// Evaluates as few series as are needed to find the first `limit` results. `run` receives the last series to
/// read, and returns its result and the number of result series. If there are too few, `run` is repeated over
/// more series. If earlier batches have set `cutoff`, `run` is called once, up to that series.
pub(super) fn run_with_series_limit<T>(
    reader: &StoreReader,
    (matchers, range): (&Vec<Matcher>, (i64, i64)),
    limit: u64,
    cutoff: &LimitCutoff,
    mut run: impl FnMut(Option<&Labels>) -> Result<(T, u64), Error>,
) -> Result<T, Error> {
    if let Some(last) = cutoff.last_series() {
        return Ok(run(Some(&last))?.0);
    }

    let mut series_to_read = limit;
    loop {
        let series = reader.series(std::slice::from_ref(matchers), range, series_to_read, None)?;
        let last = if series.len() as u64 >= series_to_read { series.last() } else { None };
        let (result, result_count) = run(last)?;
        if last.is_none() || result_count >= limit {
            return Ok(result);
        }
        series_to_read = series_to_read.saturating_mul(GROWTH_FACTOR);
    }
}
