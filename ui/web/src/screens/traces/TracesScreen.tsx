// The trace search screen.

import { type ReactElement, useEffect } from "react";
import { Screen } from "../../components/Screen";
import { QueryEditor } from "../../editor/QueryEditor";
import { parseTraceId } from "../../lib/traceId";
import { isMetricQuery } from "../../query/filters";
import { traceHref } from "../../state/links";
import { useEnvironment } from "../../state/session";
import { openHref, setParams, useParam } from "../../state/url";
import { SeriesPanel } from "../metrics/SeriesPanel";
import { defaultQuery } from "./spanQuery";
import { TraceSearch } from "./TraceSearch";
import "./traces.css";

function setQuery(query: string): void {
  setParams({ q: query, limit: undefined });
}

export default function TracesScreen(): ReactElement {
  const environment = useEnvironment();
  const query = useParam("q").trim() || defaultQuery(environment);
  const traceId = parseTraceId(query);
  useEffect(() => {
    if (traceId) openHref(traceHref(traceId), { replace: true });
  }, [traceId]);
  return (
    <Screen title="Traces">
      <QueryEditor
        language="traceql"
        label="TraceQL query"
        placeholder="TraceQL query or trace ID"
        value={query}
        onRun={setQuery}
      />
      {isMetricQuery("traceql", query) ? (
        <SeriesPanel language="traceql" query={query} />
      ) : (
        !traceId && <TraceSearch query={query} onChange={setQuery} />
      )}
    </Screen>
  );
}
