//! Copies samples and exemplars, one selector and time slice at a time.

use std::collections::BTreeMap;

use tricord_engine::Error;
use tricord_engine::lookup::list_exemplars;
use tricord_engine::resources::QueryResources;
use tricord_engine::series_reader::SeriesReader;
use tricord_engine::write::write_series;
use tricord_fragment::LabelQuery;
use tricord_model::{Exemplar, Labels, Matcher, SeriesBatch, SeriesPoints};

use super::time_slices::TimeSlices;
use super::{CopyJob, TARGET_WRITE_BYTES};
use crate::snapshots::SnapshotSize;
use crate::snapshots::selection::DataSelection;

const TARGET_SLICE_SAMPLES: i64 = 500_000;
/// The size of a timestamp and a value.
const SAMPLE_BYTES: u64 = 16;
/// The estimated size of a native histogram.
const HISTOGRAM_BYTES: u64 = 512;
const DOWNSAMPLED_WARNING: &str =
    "only the kept samples of downsampled series were copied, so sums, counts and rates are approximate";

/// The data of one time slice.
struct SeriesSlice {
    series: BTreeMap<Labels, (SeriesPoints, Vec<Exemplar>)>,
    _memory: [QueryResources; 2],
}

pub(super) async fn copy(job: &CopyJob<'_>, selection: &DataSelection) -> Result<(), Error> {
    for (index, selector) in selection.series.iter().enumerate() {
        let mut slices = TimeSlices::new(selection.samples_start_ms, selection.end_ms, TARGET_SLICE_SAMPLES);
        while let Some((start_ms, end_ms)) = slices.current() {
            let query = LabelQuery { matchers: vec![selector.clone()], start_ms, end_ms, limit: 0 };
            let mut slice = match read_slice(job, query).await {
                Err(Error::Execution(_)) if slices.shrink() => continue,
                slice => slice?,
            };
            slices.advance(slice.series.values().map(|(points, _)| points.len()).sum());
            // An edge between two of the services matches both service graph selectors.
            slice.series.retain(|labels, _| !matches_any(&selection.series[..index], labels));
            write_slice(job, slice).await?;
        }
    }
    Ok(())
}

fn matches_any(selectors: &[Vec<Matcher>], labels: &Labels) -> bool {
    let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
    selectors.iter().any(|selector| selector.iter().all(is_match))
}

async fn read_slice(job: &CopyJob<'_>, query: LabelQuery) -> Result<SeriesSlice, Error> {
    let mut exemplars = list_exemplars(job.engine, &job.next_context()?, query.clone()).await?;
    exemplars.resources.release_permit();
    let mut reader = SeriesReader::start(job.engine, job.source.clone().into()).await?;
    let (samples, memory) = reader.read(job.engine, query, false).await?;
    if samples.iter().any(|(_, points)| points.downsampling.is_some()) {
        job.warn(DOWNSAMPLED_WARNING.to_owned());
    }

    let mut series: BTreeMap<Labels, (SeriesPoints, Vec<Exemplar>)> =
        samples.into_iter().map(|(labels, points)| (labels, (points, Vec::new()))).collect();
    for (labels, exemplars) in exemplars.value {
        series.entry(labels).or_default().1 = exemplars;
    }
    series.retain(|_, (points, exemplars)| !points.is_empty() || !exemplars.is_empty());
    Ok(SeriesSlice { series, _memory: [memory, exemplars.resources] })
}

async fn write_slice(job: &CopyJob<'_>, slice: SeriesSlice) -> Result<(), Error> {
    let mut series = slice.series.into_iter().peekable();
    while series.peek().is_some() {
        let (mut batch, mut size, mut label_bytes) = (Vec::new(), SnapshotSize::default(), 0);
        while size.bytes + label_bytes < TARGET_WRITE_BYTES
            && let Some((labels, (points, exemplars))) = series.next()
        {
            // The quota ignores series labels, so that a snapshot's size does not depend on its slices.
            label_bytes += labels_size(&labels);
            size.samples += points.len() as u64;
            size.bytes +=
                points.len() as u64 * SAMPLE_BYTES + points.histograms.len() as u64 * HISTOGRAM_BYTES;
            size.bytes +=
                exemplars.iter().map(|exemplar| SAMPLE_BYTES + labels_size(&exemplar.labels)).sum::<u64>();
            batch.push(SeriesBatch { labels, samples: points.iter().collect(), exemplars, delta: false });
        }
        job.charge(size)?;
        write_series(job.engine, &job.archive, &batch).await?;
    }
    Ok(())
}

fn labels_size(labels: &Labels) -> u64 {
    labels.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum()
}
