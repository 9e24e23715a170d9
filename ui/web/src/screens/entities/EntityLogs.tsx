// The log volume and the newest lines of a host or a service.

import type { ReactElement } from "react";
import { correlatePeriodParams, correlateRequest, serviceOriginParams } from "../../api/correlate";
import type { CorrelateReport, Entity } from "../../api/generated";
import { logsRequest, nanosParams, useLogPage } from "../../api/logExport";
import { useApiOnce } from "../../api/useApi";
import { TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Select } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel, QueryResult } from "../../components/Panel";
import { NoResults } from "../../components/status";
import { clip } from "../../lib/format";
import { DAY_MS, MINUTE_MS } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { openHref, type Params, screenHref, setParams, useParam } from "../../state/url";
import { LogTable } from "../logs/LogTable";
import { addFieldFilter } from "../logs/logQueries";
import { VolumePanel } from "../logs/VolumePanel";
import { toServiceId } from "./entities";
import "../logs/LogsScreen.css";

const MAX_LINES = 100;
/** The search for selectors is aligned to this, so that most refreshes do not repeat it. */
const SEARCH_ALIGNMENT_MS = 5 * MINUTE_MS;

function originParams(source: Entity): Params {
  if (source.kind !== "host") return serviceOriginParams(toServiceId(source));
  return { series: JSON.stringify({ node: source.name }), environment: source.environment };
}

/** @param props.source A host or a service. */
export function EntityLogs({ source }: { source: Entity }): ReactElement {
  const range = useTimeRange();
  const endMs = Math.ceil(range.endMs / SEARCH_ALIGNMENT_MS) * SEARCH_ALIGNMENT_MS;
  const lengthMs = Math.min(range.endMs - range.startMs + SEARCH_ALIGNMENT_MS, DAY_MS);
  const period = correlatePeriodParams({ startMs: endMs - lengthMs, endMs });
  const search = useApiOnce<CorrelateReport>(
    correlateRequest({ ...originParams(source), ...period, signals: "logs", limit: 0 }),
  );

  const relation = source.kind === "host" ? "node" : "service";
  const neighbors =
    search.response?.data.neighbors.filter((neighbor) => neighbor.relation === relation) ?? [];
  const selectors = neighbors.toSorted((a, b) => b.count - a.count).map(({ query }) => query);
  return (
    <QueryResult query={search}>{() => selectors.length > 0 && <Logs selectors={selectors} />}</QueryResult>
  );
}

/** There are several selectors if different labels identify the source. */
function Logs({ selectors }: { selectors: readonly string[] }): ReactElement {
  const chosen = useParam("logs");
  const query = selectors.find((selector) => selector === chosen) ?? selectors[0] ?? "";
  const lines = useLogPage(logsRequest(query, MAX_LINES, nanosParams(useTimeRange())));

  const options = selectors.map((value) => ({ value, label: clip(value, 60) }));
  const actions = (
    <>
      {options.length > 1 && (
        <Select
          label="Log streams"
          options={options}
          value={query}
          onChange={(logs) => setParams({ logs })}
        />
      )}
      <Link className="button default" href={() => screenHref("logs", { q: query })}>
        Open in Logs
      </Link>
    </>
  );
  return (
    <div className="stack">
      <VolumePanel
        title="Log volume"
        query={query}
        onFilter={(field, value) =>
          openHref(screenHref("logs", { q: addFieldFilter(query, field, value, false) }))
        }
      />
      <QueryPanel
        title="Recent logs"
        note={query}
        className="logs-lines"
        actions={actions}
        isFlush
        query={lines}
      >
        {({ records }) =>
          records.length === 0 ? (
            <NoResults title="No log lines" />
          ) : (
            <LogTable
              records={records}
              maxHeight={TEN_ROWS_HEIGHT}
              onOpen={({ cursor }) => openHref(screenHref("logs", { q: query, line: cursor }))}
            />
          )
        }
      </QueryPanel>
    </div>
  );
}
