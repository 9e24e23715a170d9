//! Polls the data nodes for the lines that a live tail has not sent yet.
//!
//! A scan reads from a position up to the present, one page per poll. A full scan reads the whole window and
//! then advances it. To limit the cost of a busy tail, the scans in between reread only the newest lines.
//!
//! A late scan precedes each full scan. Together they cover all lines that arrived up to the positions of its probe.

use std::time::{Duration, Instant};

use tricord_engine::Error;
use tricord_engine::logql::probe_log_changes;
use tricord_engine::plan::logql::{self as plan, LogRange};
use tricord_engine::resources::QueryResources;
use tricord_fragment::changes::ShardPositions;
use tricord_fragment::log::{LogCursor, LogLines, LogLinesQuery};
use tricord_logql::ast::{Expr, LogExpr};
use tricord_logql::parse;
use tricord_model::MemberKind;
use tricord_runtime::{TenantPermit, now_ms};

use super::checkpoint::TailCheckpoint;
use super::late_scan::LateScan;
use super::window::TailWindow;
use crate::api::context::RequestContext;
use crate::api::loki::cursor::{line_position, next_position, time_position};
use crate::api::loki::params;
use crate::state::Proxy;

/// The length of the window. Only the local cluster can report the lines that arrive later than this.
const MAX_LATENESS_NS: i64 = 15_000_000_000;
/// Replaces [`MAX_LATENESS_NS`] after an interruption, when shards recover and senders retry their writes.
const MAX_RECOVERY_LATENESS_NS: i64 = 300_000_000_000;
/// How long [`MAX_RECOVERY_LATENESS_NS`] applies.
const RECOVERY_PERIOD: Duration = Duration::from_secs(60);
/// Interval between full scans if the window has more than [`PAGE_LINES`] lines.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Number of lines that a poll reads in addition to the lines that it expects to have sent already.
const PAGE_LINES: usize = 1000;
/// Maximum value of the `delay_for` parameter.
const MAX_DELAY_SECONDS: u64 = 5;
const LATE_LINES_WARNING: &str =
    "late lines may be missing: there are too many, a shard was unavailable, or the WAL no longer has them";
const REMOTE_LINES_WARNING: &str = "lines from other clusters are missed if they arrive over 15 seconds late";

/// The state of one live tail, independent of its transport.
pub(super) struct TailPoller {
    proxy: Proxy,
    context: RequestContext,
    log: LogExpr,
    delay_ns: i64,
    /// The number of existing lines to send first. `None` once they have been fetched.
    initial_limit: Option<usize>,
    window: TailWindow,
    /// The scan that has pages left, if any.
    scan: Option<WindowScan>,
    last_full_scan: Instant,
    /// The WAL positions up to which late lines have been sent.
    positions: ShardPositions,
    /// The late scan that has pages left, if any. They come before those of `scan`.
    late_scan: Option<LateScan>,
    checkpoint: Option<TailCheckpoint>,
    /// The time range in which the last poll has skipped lines.
    dropped: Option<LogRange>,
    /// Whether the last poll may have missed late lines of an unknown age.
    has_gaps: bool,
    /// When the tail last resumed, failed to poll or could not read a shard.
    interrupted_at: Option<Instant>,
    warning: Option<String>,
    has_remote_logs: bool,
    /// The reservation for the lines of the last poll.
    memory: QueryResources,
    _permit: TenantPermit,
}

/// The progress of a scan.
#[derive(Clone, Copy)]
struct WindowScan {
    /// The start of the next page.
    position: LogCursor,
    end_ns: i64,
    /// Whether the scan began at the start of the window.
    is_full: bool,
    /// The number of unsent lines found so far.
    new_lines: usize,
}

impl TailPoller {
    /// Parses the request's parameters and acquires a tail permit.
    pub(super) fn new(proxy: &Proxy, context: RequestContext) -> Result<Self, Error> {
        let Expr::Log(log) = parse(context.params.get("query"))? else {
            return Err(Error::BadData("tail requires a log query, not a metric query".to_owned()));
        };
        let delay_seconds = context.params.count("delay_for")?;
        if delay_seconds > MAX_DELAY_SECONDS {
            return Err(Error::invalid_parameter("delay_for", "must be at most 5 seconds"));
        }
        let range = params::parse_range(&context)?;
        let limit = params::parse_line_limit(&context.params, "limit")?;

        let has_remote_logs = proxy.query_context(&context).members().any(|member| {
            member.client.is_some() && matches!(member.kind, MemberKind::Tricord | MemberKind::Loki)
        });

        // A tail of several tenants counts toward the limit of the first.
        let tenant = context.tenants.all().first().cloned().unwrap_or_default();
        let permit = proxy.acquire_tail_permit(&tenant)?;
        Ok(Self {
            proxy: proxy.clone(),
            context,
            log,
            delay_ns: delay_seconds as i64 * 1_000_000_000,
            initial_limit: Some(limit as usize),
            window: TailWindow::new(time_position(range.start_ns)),
            scan: None,
            last_full_scan: Instant::now(),
            positions: ShardPositions::new(),
            late_scan: None,
            checkpoint: None,
            dropped: None,
            has_gaps: false,
            interrupted_at: None,
            warning: None,
            has_remote_logs,
            memory: QueryResources::default(),
            _permit: permit,
        })
    }

    /// Starts at the checkpoint of an earlier tail instead of with the newest lines.
    pub(super) fn resume_from(&mut self, checkpoint: TailCheckpoint) {
        self.initial_limit = None;
        self.window = TailWindow::new(checkpoint.cursor);
        self.positions = checkpoint.positions;
        self.interrupted_at = Some(Instant::now());
    }

    /// Returns the state from which another tail can resume. Returns `None` until the existing lines have been
    /// fetched, because a tail that resumed from `start` would ignore `limit`. Also returns `None` during a late
    /// scan, because a client must keep its cursors until a checkpoint covers them.
    pub(super) fn checkpoint(&self) -> Option<&TailCheckpoint> {
        self.checkpoint.as_ref()
    }

    /// Returns the warning about the lines that the last successful poll may have missed.
    pub(super) fn warning(&self) -> Option<&str> {
        self.warning.as_deref().or(self.has_remote_logs.then_some(REMOTE_LINES_WARNING))
    }

    /// Returns whether a scan has pages left, in which case the caller should poll again without waiting.
    pub(super) fn has_backlog(&self) -> bool {
        self.scan.is_some()
    }

    /// Skips to the present if the current scan has found at least `max_lines` new lines and is not finished.
    /// Returns a time range that includes those lines, and the late lines that the last poll has skipped.
    pub(super) fn skip_backlog(&mut self, max_lines: usize) -> Option<LogRange> {
        let Some(scan) = self.scan.take_if(|scan| scan.new_lines >= max_lines) else {
            return self.dropped;
        };
        let end_ns = self.end_ns();
        self.window.advance(time_position(end_ns));
        // With positions, a resumed tail would send the skipped lines as late lines.
        self.checkpoint =
            Some(TailCheckpoint { cursor: self.window.start(), positions: ShardPositions::new() });
        self.record_dropped(scan.position.time_ns, end_ns);
        self.dropped
    }

    fn record_dropped(&mut self, start_ns: i64, end_ns: i64) {
        let range = self.dropped.get_or_insert(LogRange { start_ns, end_ns });
        range.start_ns = range.start_ns.min(start_ns);
        range.end_ns = range.end_ns.max(end_ns);
    }

    /// Returns the next unsent lines, oldest first. A failed poll can be repeated.
    pub(super) async fn poll(&mut self) -> Result<LogLines, Error> {
        self.dropped = None;
        self.has_gaps = false;
        let lines = match self.initial_limit {
            Some(limit) => self.fetch_initial(limit).await,
            None => self.fetch_next().await,
        };

        if self.dropped.is_some() || self.has_gaps {
            self.warning = Some(LATE_LINES_WARNING.to_owned());
        }
        if lines.is_err() {
            self.interrupted_at = Some(Instant::now());
        }
        lines
    }

    /// Returns the memory reservation of the last poll. Hold it until the lines have been sent.
    pub(super) fn take_memory(&mut self) -> QueryResources {
        std::mem::take(&mut self.memory)
    }

    /// Returns the newest `limit` lines.
    async fn fetch_initial(&mut self, limit: usize) -> Result<LogLines, Error> {
        self.positions = self.new_late_scan().await?.through;

        let end_ns = self.end_ns();
        let range = LogRange { start_ns: self.window.start().time_ns.min(end_ns), end_ns };
        let mut lines = self.query_lines(range, time_position(end_ns), limit, false).await?;
        lines.lines.reverse();
        self.window.retain_unsent(&mut lines.lines);
        // Later polls must not fetch the older lines that the limit excluded.
        if let Some(oldest) = lines.lines.first().filter(|_| lines.lines.len() >= limit) {
            self.window.advance(line_position(oldest));
        }
        self.window.advance(time_position(end_ns - MAX_LATENESS_NS));
        self.initial_limit = None;
        self.end_round(true);
        Ok(lines)
    }

    /// Returns the unsent lines in the next page of the current scan, or of a new scan.
    async fn fetch_next(&mut self) -> Result<LogLines, Error> {
        let scan = self.scan.unwrap_or_else(|| self.new_scan());
        if self.scan.is_none() && scan.is_full {
            let late_scan = self.new_late_scan().await?;
            // A tail that allows partial results can start without a shard, whose lines may arrive before its first position.
            let has_started = self.checkpoint.is_some() || !self.positions.is_empty();
            self.has_gaps = has_started && late_scan.through.len() > self.positions.len();

            // The late scan ends before the window if the tail no longer knows which lines in between it has sent.
            let unscanned = late_scan.position.max(late_scan.end);
            if unscanned < scan.position {
                self.record_dropped(unscanned.time_ns, scan.position.time_ns.saturating_add(1));
            }
            self.late_scan = Some(late_scan);
        }
        self.scan = Some(scan);

        // A late scan that fails is repeated after the window's scan, so it cannot hold up the other lines.
        let Some(mut late_scan) = self.late_scan.take() else { return self.fetch_page(scan).await };
        if late_scan.is_finished() {
            self.update_late_scan(late_scan);
            return self.fetch_page(scan).await;
        }

        self.checkpoint = None;
        let lines = self.fetch_late_page(&mut late_scan).await?;
        self.update_late_scan(late_scan);
        Ok(lines)
    }

    async fn new_late_scan(&mut self) -> Result<LateScan, Error> {
        let context = self.proxy.query_context(&self.current_context());
        let changes = probe_log_changes(self.proxy.engine(), context, self.positions.clone()).await?;
        Ok(LateScan::new(&self.positions, changes, self.window.late_end()))
    }

    /// Stores a late scan for the next poll, or ends the round if it is finished.
    fn update_late_scan(&mut self, scan: LateScan) {
        if scan.is_finished() {
            self.positions = scan.through;
            self.end_round(scan.has_all_shards);
        } else {
            self.late_scan = Some(scan);
        }
    }

    fn end_round(&mut self, has_all_shards: bool) {
        self.window.end_round(has_all_shards);
        self.checkpoint =
            Some(TailCheckpoint { cursor: self.window.start(), positions: self.positions.clone() });
    }

    /// Returns the unsent lines in the next page of a late scan, and advances it.
    async fn fetch_late_page(&mut self, scan: &mut LateScan) -> Result<LogLines, Error> {
        let range = LogRange { start_ns: scan.position.time_ns, end_ns: scan.end.time_ns.saturating_add(1) };
        let query = LogLinesQuery {
            cursor: Some(scan.position),
            arrived: Some(Box::new(scan.filter())),
            ..plan::build_lines_query(&self.log, range, 0, true)
        };

        let context = self.current_context();
        let executor = self.proxy.start_log_query(&context).await?;
        let mut dropped = None;
        let (mut lines, has_gaps) = match executor.query_lines_with_gaps(query).await {
            // A large page of long lines can exceed a size or memory limit.
            Err(Error::Execution(_) | Error::Overloaded { .. }) if scan.page_lines > PAGE_LINES => {
                scan.page_lines = PAGE_LINES;
                return Ok(LogLines::default());
            }
            // The lines exceed a limit, which a retry would not change.
            Err(Error::Execution(_)) => {
                dropped = Some(range);
                (LogLines::default(), false)
            }
            result => result?,
        };
        let (missing, mut resources) = executor.finish();
        resources.release_permit();
        self.memory = resources;

        for missing in missing {
            scan.postpone(missing.shard);
        }
        if has_gaps {
            self.has_gaps = true;
            // After a restart, a data node does not know whether the trimmed entries had any late lines.
            dropped = (range.start_ns > 0).then_some(range);
        }
        if let Some(LogRange { start_ns, end_ns }) = dropped {
            self.record_dropped(start_ns, end_ns);
        }

        let last = lines.lines.last().filter(|_| lines.lines.len() >= scan.page_lines);
        scan.position = last.map_or(scan.end, |last| next_position(line_position(last)));
        lines.lines.retain(|line| line_position(line) < scan.end);
        self.window.retain_unsent(&mut lines.lines);
        Ok(lines)
    }

    /// Returns the unsent lines in the next page of a scan of the window.
    async fn fetch_page(&mut self, scan: WindowScan) -> Result<LogLines, Error> {
        let range = LogRange { start_ns: scan.position.time_ns, end_ns: scan.end_ns };
        if range.start_ns >= range.end_ns {
            self.scan = None;
            return Ok(LogLines::default());
        }
        let mut limit = PAGE_LINES + self.window.count_sent_from(scan.position);
        let mut lines = match self.query_lines(range, scan.position, limit, true).await {
            // A large page of long lines can exceed a size or memory limit.
            Err(Error::Execution(_) | Error::Overloaded { .. }) if limit > PAGE_LINES => {
                limit = PAGE_LINES;
                self.query_lines(range, scan.position, limit, true).await?
            }
            lines => lines?,
        };
        let truncated_at = lines.lines.last().filter(|_| lines.lines.len() >= limit).map(line_position);
        self.window.retain_unsent(&mut lines.lines);
        let new_lines = scan.new_lines + lines.lines.len();
        self.scan = truncated_at.map(|last| WindowScan { position: next_position(last), new_lines, ..scan });
        if self.scan.is_none() && scan.is_full {
            let is_recovering = self.interrupted_at.is_some_and(|time| time.elapsed() < RECOVERY_PERIOD);
            let lateness_ns = if is_recovering { MAX_RECOVERY_LATENESS_NS } else { MAX_LATENESS_NS };
            self.window.advance(time_position(scan.end_ns - lateness_ns));
            self.last_full_scan = Instant::now();
        }
        Ok(lines)
    }

    fn new_scan(&self) -> WindowScan {
        let is_full_scan_due =
            self.last_full_scan.elapsed() >= FULL_SCAN_INTERVAL || self.window.is_round_full();
        let recent = self.window.nth_newest(PAGE_LINES).filter(|_| !is_full_scan_due);
        WindowScan {
            position: recent.unwrap_or(self.window.start()),
            end_ns: self.end_ns(),
            is_full: recent.is_none(),
            new_lines: 0,
        }
    }

    fn end_ns(&self) -> i64 {
        now_ms().saturating_mul(1_000_000).saturating_sub(self.delay_ns)
    }

    fn current_context(&self) -> RequestContext {
        RequestContext { now_ms: now_ms(), ..self.context.clone() }
    }

    async fn query_lines(
        &mut self,
        range: LogRange,
        cursor: LogCursor,
        limit: usize,
        forward: bool,
    ) -> Result<LogLines, Error> {
        let query = plan::build_lines_query(&self.log, range, limit as u32, forward);
        let context = self.current_context();
        let executor = self.proxy.start_log_query(&context).await?;
        let lines = executor.query_lines(LogLinesQuery { cursor: Some(cursor), ..query }).await?;
        self.warning = executor.warning();

        let (missing, mut resources) = executor.finish();
        if !missing.is_empty() {
            self.interrupted_at = Some(Instant::now());
        }
        resources.release_permit();
        self.memory = resources;
        Ok(lines)
    }
}
