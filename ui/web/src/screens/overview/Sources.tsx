// The jobs, metrics and log streams of a tenant without spans, or the way to its data if the range has none.

import { History } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { useResources } from "../../api/catalog";
import { MAX_METRIC_NAMES, metricNamesRequest, secondsParams } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { DataTable, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState, NoResults } from "../../components/status";
import { quote, quoteMetricName } from "../../lib/escape";
import { formatCount } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { useEnvironment } from "../../state/session";
import { setTimeRange, useTimeRange, useTimeZone } from "../../state/timeRange";
import { openHref, type Params, screenHref } from "../../state/url";
import { useAllTimeParams } from "./storedSignals";

export function metricHref(name: string, params?: Params): string {
  return screenHref("metrics", { q: quoteMetricName(name), ...params });
}

export function streamHref(name: string): string {
  return screenHref("logs", { q: `{service_name=${quote(name)}}` });
}

function jobHref(name: string): string {
  return screenHref("metrics", { q: `{job=${quote(name)}}` });
}

/** Like Loki, the server omits `data` from an empty list of label values. */
function toNames(data: unknown): string[] {
  return Array.isArray(data) ? data : [];
}

export function Sources({ hasServices }: { hasServices: boolean }): ReactElement {
  const params = secondsParams(useTimeRange());
  const jobs = useApi({ path: "/api/v1/label/job/values", params });
  const metrics = useApi(metricNamesRequest(params));
  const streams = useApi({ path: "/loki/api/v1/label/service_name/values", params });
  const isEmpty = ({ response }: ApiQuery<unknown>): boolean =>
    response?.warnings.length === 0 && toNames(response.data).length === 0;
  if (!hasServices && isEmpty(metrics) && isEmpty(streams)) return <DataOutsideRange />;
  return (
    <div className="columns">
      <NameList title="Jobs" header="Job" query={jobs} href={jobHref} />
      <NameList title="Metrics" header="Metric" query={metrics} href={metricHref} />
      <NameList title="Log streams" header="Service name" query={streams} href={streamHref} />
    </div>
  );
}

interface NameListProps {
  title: string;
  header: string;
  query: ApiQuery<unknown>;
  href(name: string): string;
}

function NameList({ title, header, query, href }: NameListProps): ReactElement {
  const names = toNames(query.response?.data);
  const render = (name: string): ReactNode => <Link href={() => href(name)}>{name}</Link>;
  return (
    <QueryPanel
      title={title}
      note={
        names.length > 0 && `${names.length === MAX_METRIC_NAMES ? "First " : ""}${formatCount(names.length)}`
      }
      isFlush
      query={query}
    >
      {() =>
        names.length === 0 ? (
          <EmptyState title={`No ${title.toLowerCase()} in this time range`} />
        ) : (
          <DataTable
            label={title}
            columns={[{ header, width: "1fr", render }]}
            rows={names}
            rowKey={String}
            sortParam={`sort${title}`}
            maxHeight={TEN_ROWS_HEIGHT}
            onRowAction={(name) => openHref(href(name))}
          />
        )
      }
    </QueryPanel>
  );
}

function DataOutsideRange(): ReactElement {
  const [range, timeZone, environment] = [useTimeRange(), useTimeZone(), useEnvironment()];
  const query = useResources({ ...useAllTimeParams(), environment });
  const title = "No data in this time range";
  return (
    <QueryPanel title="Services" query={query}>
      {({ resources }) => {
        if (resources.length === 0) return <NoResults title={title} />;
        const endMs = resources.reduce((time, { last_seen }) => Math.max(time, last_seen), 0) * 1000 + 1000;
        const show = (): void => setTimeRange({ startMs: endMs - (range.endMs - range.startMs), endMs });
        return (
          <EmptyState
            icon={History}
            title={title}
            action={<Button onPress={show}>Show the latest data</Button>}
          >
            The latest data is from {formatDateTime(endMs - 1000, timeZone)}.
          </EmptyState>
        );
      }}
    </QueryPanel>
  );
}
