//! The systems under test, which store the same data and must return byte-identical responses.

use anyhow::{Context, Result};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tricord_model::{Labels, SeriesPoints};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_promqltest::{LoadedSeries, LocalTarget, QueryOutcome, TestTarget, value_to_api_form};
use tricord_testkit::TestClient;

use super::corpus::ScriptFixture;
use super::responses;

/// A single process or a cluster. `writer` receives the writes; `reader` serves queries and admin requests.
#[derive(Clone)]
pub(super) struct SystemUnderTest {
    pub(super) name: &'static str,
    pub(super) writer: TestClient,
    pub(super) reader: TestClient,
}

const MAX_SAMPLES_PER_WRITE: usize = 50_000;
/// Maximum number of warnings, and of infos, that a response lists.
const MAX_ANNOTATIONS: usize = 10;

impl SystemUnderTest {
    /// Writes the loads of a fixture in order.
    pub(super) async fn write(&self, fixture: &ScriptFixture) -> Result<()> {
        let writer = self.writer.clone().with_tenant(&fixture.tenant);
        for load in &fixture.loads {
            let mut batch: Vec<(Labels, SeriesPoints)> = Vec::new();
            let mut samples = 0;
            for series in &load.series {
                if samples + series.points.len() > MAX_SAMPLES_PER_WRITE && samples > 0 {
                    writer.remote_write_v2(&std::mem::take(&mut batch)).await.context(self.name)?;
                    samples = 0;
                }
                samples += series.points.len();
                batch.push((series.labels.clone(), series.points.clone()));
            }
            if samples > 0 {
                let written = writer.remote_write_v2(&batch).await;
                written.with_context(|| format!("{}: {}", self.name, fixture.tenant))?;
            }
        }
        Ok(())
    }

    /// Flushes the memtables to RocksDB and compacts adjacent windows.
    pub(super) async fn flush(&self) -> Result<()> {
        self.reader.post("/api/v1/admin/merge", &[], "").await?.success().context(self.name).map(|_| ())
    }
}

/// Runs the queries of one fixture on every system and on the in-memory evaluator, and compares the results.
pub(super) struct QueryRunner {
    runtime: Handle,
    systems: Vec<SystemUnderTest>,
    reference: LocalTarget,
    /// Like `reference`, but its annotations include source positions, as the API's do.
    reference_with_positions: LocalTarget,
    /// Descriptions of the responses that differed.
    pub(super) differences: Vec<String>,
    pub(super) query_count: usize,
}

impl QueryRunner {
    pub(super) fn new(runtime: &Handle, systems: &[SystemUnderTest], fixture: &ScriptFixture) -> Self {
        let for_tenant = |system: &SystemUnderTest| {
            let (writer, reader) =
                (system.writer.clone(), system.reader.clone().with_tenant(&fixture.tenant));
            SystemUnderTest { name: system.name, writer, reader }
        };
        let mut runner = Self {
            runtime: runtime.clone(),
            systems: systems.iter().map(for_tenant).collect(),
            reference: LocalTarget::default(),
            reference_with_positions: LocalTarget::with_annotation_positions(),
            differences: Vec::new(),
            query_count: 0,
        };
        fixture.loads.iter().for_each(|load| runner.load(&load.series));
        runner
    }

    /// Returns the response body of each system, in the order of `systems`.
    fn query_all_systems(&self, query: &str, grid: EvalGrid, is_instant: bool) -> Result<Vec<String>> {
        let seconds = |ms: i64| format!("{}", ms as f64 / 1000.0);
        let mut parameters = vec![("query", query.to_owned())];
        let path = if is_instant {
            parameters.push(("time", seconds(grid.start_ms)));
            "/api/v1/query"
        } else {
            parameters.push(("start", seconds(grid.start_ms)));
            parameters.push(("end", seconds(grid.end_ms)));
            parameters.push(("step", seconds(grid.step_ms)));
            "/api/v1/query_range"
        };
        let mut requests = JoinSet::new();
        for (index, system) in self.systems.iter().enumerate() {
            let (client, parameters) = (system.reader.clone(), parameters.clone());
            let request = async move {
                let parameters: Vec<_> =
                    parameters.iter().map(|(name, text)| (*name, text.as_str())).collect();
                client.post_form(path, &parameters).await.map(|response| (index, response.text()))
            };
            requests.spawn_on(request, &self.runtime);
        }
        let mut bodies =
            self.runtime.block_on(requests.join_all()).into_iter().collect::<Result<Vec<_>>>()?;
        bodies.sort_unstable();
        Ok(bodies.into_iter().map(|(_, body)| body).collect())
    }

    /// Records a difference if the systems' responses differ from each other or from the in-memory evaluator.
    fn record_differences(
        &mut self,
        query: &str,
        grid: EvalGrid,
        is_instant: bool,
        bodies: &[String],
        result: &QueryOutcome,
    ) {
        let context = format!("{query} at {grid:?}");
        for (system, body) in self.systems.iter().zip(bodies).skip(1) {
            if *body != bodies[0] {
                self.differences.push(format!("{context}: {}\n  {}: {body}", bodies[0], system.name));
            }
        }
        match (result, self.reference_with_positions.query(query, grid, is_instant)) {
            (Ok((value, annotations)), Ok((expected, expected_annotations))) => {
                let (value, expected) =
                    (format_value(value, grid), format_value(&value_to_api_form(expected), grid));
                let expected_annotations = expected_annotations.limited(MAX_ANNOTATIONS);
                if value != expected || *annotations != expected_annotations {
                    let in_memory = format!("{expected:?} {expected_annotations:?}");
                    self.differences
                        .push(format!("{context}: {value:?} {annotations:?}\n  in memory: {in_memory}"));
                }
            }
            (Err(_), Err(_)) => {}
            (result, expected) => {
                self.differences.push(format!("{context}: {result:?}\n  in memory: {expected:?}"));
            }
        }
    }
}

impl TestTarget for QueryRunner {
    fn clear(&mut self) {
        self.reference.clear();
        self.reference_with_positions.clear();
    }

    fn load(&mut self, series: &[LoadedSeries]) {
        self.reference.load(series);
        self.reference_with_positions.load(series);
    }

    fn query(&mut self, query: &str, grid: EvalGrid, is_instant: bool) -> QueryOutcome {
        self.query_count += 1;
        let bodies = self.query_all_systems(query, grid, is_instant).map_err(|error| format!("{error:#}"))?;
        let result = responses::parse_response(query, &bodies[0], grid, is_instant);
        self.record_differences(query, grid, is_instant, &bodies, &result);
        // Scripts expect annotations without positions, so return those of the in-memory evaluator. The
        // response's annotations were compared above.
        let (value, _) = result?;
        let (_, annotations) = self.reference.query(query, grid, is_instant)?;
        Ok((value, annotations))
    }

    fn has_histograms(&self, query: &str) -> bool {
        self.reference.has_histograms(query)
    }
}

/// Formats a value for exact comparison. Distinct floats get distinct strings, except that all NaNs are
/// equal.
fn format_value(value: &QueryValue, grid: EvalGrid) -> Vec<String> {
    match value {
        QueryValue::Scalar(values) => vec![format!("{values:?}")],
        QueryValue::String(text) => vec![text.clone()],
        QueryValue::Vector(columns) => {
            let columns = columns.iter().filter(|column| !column.is_empty());
            let text = |column: &tricord_promql::value::SeriesColumn| {
                let (floats, histograms) = (&column.floats, &column.histograms);
                let absent = |value: &f64| tricord_promql::value::is_absent(*value);
                let times = floats.iter().enumerate().filter(|(_, value)| !absent(value));
                let floats: Vec<_> = times.map(|(step, value)| (grid.time(step), value)).collect();
                format!("{} {floats:?} {histograms:?}", column.labels)
            };
            columns.map(text).collect()
        }
        QueryValue::Matrix(series) => {
            series.iter().map(|(labels, points)| format!("{labels} {points:?}")).collect()
        }
    }
}
