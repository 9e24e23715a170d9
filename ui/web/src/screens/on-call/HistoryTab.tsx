// The notifications and state changes of the tenant.

import { type ReactElement, useMemo } from "react";
import type { HistoryEvent, OnCallHistory, OnCallStatus } from "../../api/generated";
import { HISTORY_PATH } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { clip, formatCount, pluralize } from "../../lib/format";
import { formatDateTime } from "../../lib/time";
import { useDebounced } from "../../lib/useDebounced";
import { useTimeZone } from "../../state/timeRange";
import { currentHref, setParams, useParam } from "../../state/url";
import { describeEvent, EVENT_FILTERS, eventLabel, eventTone } from "./events";
import { ReceiverFilter, SearchFilter, SelectFilter } from "./filters";
import { PeriodSelect, usePeriod } from "./period";

const [DEFAULT_LIMIT, MAX_LIMIT] = [200, 5000];
const MAX_TEXT_LENGTH = 1000;
const SEARCH_DELAY_MS = 300;

function createColumns(timeZone: string): TableColumn<HistoryEvent>[] {
  const renderTime = ({ time }: HistoryEvent): ReactElement => (
    <time className="secondary numeric">{formatDateTime(Date.parse(time), timeZone)}</time>
  );
  const renderEvent = (event: HistoryEvent): ReactElement => (
    <Badge tone={eventTone(event)}>{eventLabel(event)}</Badge>
  );
  const renderSubject = ({ page, alertnames = [] }: HistoryEvent): ReactElement => {
    const names = clip(alertnames.join(", "), MAX_TEXT_LENGTH);
    if (!page) return <strong>{names}</strong>;
    return (
      <Link href={() => currentHref({ page })} title="Show the page" tabIndex={-1}>
        <strong>{names || "Page"}</strong>
      </Link>
    );
  };
  return [
    { header: "Time", width: "136px", render: renderTime, isOptional: true },
    { header: "Event", width: "144px", render: renderEvent, isOptional: true },
    {
      header: "Details",
      width: "minmax(0, 1fr)",
      render: (event) => (
        <>
          <span className="on-call-narrow-only">
            {renderEvent(event)} {renderTime(event)}
          </span>
          {renderSubject(event)}
          {clip(describeEvent(event), MAX_TEXT_LENGTH)}
        </>
      ),
    },
  ];
}

export function HistoryTab({ status }: { status: OnCallStatus }): ReactElement {
  const [period, timeZone, kind] = [usePeriod("24h"), useTimeZone(), useParam("event")];
  const limit = useParam("limit") ? MAX_LIMIT : DEFAULT_LIMIT;
  const params = {
    start: period.start,
    event: EVENT_FILTERS.find(({ value }) => value === kind)?.events ?? kind,
    alertname: useDebounced(useParam("alertname").trim(), SEARCH_DELAY_MS),
    receiver: useParam("receiver"),
    limit,
  };
  const query = useApi<OnCallHistory>({ path: HISTORY_PATH, params });
  const columns = useMemo(() => createColumns(timeZone), [timeZone]);
  const count = query.response?.data.events.length ?? 0;
  const loadMore = (
    <Button onPress={() => setParams({ limit: MAX_LIMIT })}>Load up to {formatCount(MAX_LIMIT)}</Button>
  );
  return (
    <>
      <div className="on-call-filters row wrap">
        <SearchFilter param="alertname" label="Exact alert name" />
        <SelectFilter param="event" label="Events" options={EVENT_FILTERS} />
        <ReceiverFilter status={status} />
        <PeriodSelect value={period.name} />
      </div>
      <QueryPanel
        title="History"
        note={count > 0 && `${count >= limit ? "newest " : ""}${pluralize(count, "event")}, in ${timeZone}`}
        actions={count >= limit && limit < MAX_LIMIT && loadMore}
        query={query}
        className="on-call-history fill"
        isFlush
      >
        {({ events }) =>
          events.length === 0 ? (
            <EmptyState title="No events match">Select a longer period or fewer filters.</EmptyState>
          ) : (
            <DataTable
              label="History"
              columns={columns}
              rows={events}
              rowKey={({ id }) => id}
              sortParam="sort"
              onRowAction={({ page }) => page && setParams({ page })}
              isWrapping
            />
          )
        }
      </QueryPanel>
    </>
  );
}
