// The trace screen: loads a trace and its analysis, or prompts for a trace ID.

import { ChartNoAxesGantt, type LucideIcon } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import { ApiError } from "../../api/client";
import type { TraceAnalysis } from "../../api/generated";
import type { OtlpTrace } from "../../api/otlp";
import { filterWarnings, useApi } from "../../api/useApi";
import { isIncompleteWarning } from "../../api/warnings";
import { Button } from "../../components/Button";
import { SearchInput } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { normalizeTraceId } from "../../lib/traceId";
import { traceHref } from "../../state/links";
import { useSelectedClusters } from "../../state/session";
import { refresh } from "../../state/timeRange";
import { openHref, screenHref, useParam } from "../../state/url";
import { ANALYSIS_LIMIT } from "./analysis";
import { CompletionToggle, useIsCompleted } from "./CompletionToggle";
import { TraceView } from "./TraceView";
import "./TraceScreen.css";

export default function TraceScreen(): ReactElement {
  const text = useParam("id");
  const id = normalizeTraceId(text);
  // The key discards the previous trace, so that it is never combined with the analysis of the next one.
  if (id) return <TraceLoader key={id} id={id} />;
  return text ? (
    <TraceIdPrompt key={text} title="Invalid trace ID">
      A trace ID has up to 32 hexadecimal digits, and not all of them are zero. The IDs of SkyWalking,
      Pinpoint and CAT agents work too.
    </TraceIdPrompt>
  ) : (
    <TraceIdPrompt title="Open a trace" icon={ChartNoAxesGantt}>
      Paste a trace ID from a log line or a response header.
    </TraceIdPrompt>
  );
}

function TraceLoader({ id }: { id: string }): ReactElement {
  const params = { complete: useIsCompleted() ? "true" : undefined };
  const hasSelectedClusters = useSelectedClusters().length > 0;
  const path = `traces/${encodeURIComponent(id)}`;
  const spans = useApi<OtlpTrace>({ path: `/tempo/api/${path}`, params });
  // The legend reports truncated lists.
  const analysis = filterWarnings(
    useApi<TraceAnalysis>({ path: `/api/v1/${path}/analysis`, params: { ...params, limit: ANALYSIS_LIMIT } }),
    (text) => isIncompleteWarning(text) || /completion/i.test(text),
  );
  if (spans.error instanceof ApiError && spans.error.status === 404) {
    return (
      <TraceIdPrompt title="Trace not found">
        Its spans may not have arrived yet, may have been dropped by sampling or retention, or may belong to
        another tenant{hasSelectedClusters && " or to a cluster that is not selected"}.
      </TraceIdPrompt>
    );
  }
  // The analysis moves spans and chooses the selected one, so the waterfall waits for it.
  if (spans.response && (analysis.response || analysis.error)) {
    return <TraceView otlp={spans.response.data} spansQuery={spans} analysisQuery={analysis} />;
  }
  return (
    <Screen title="Trace">
      <QueryPanel
        title="Waterfall"
        actions={<CompletionToggle hasCaptures={false} />}
        query={{ ...spans, response: undefined, isLoading: !spans.error }}
        supportingQueries={[analysis]}
        skeletonHeight={480}
      >
        {() => null}
      </QueryPanel>
    </Screen>
  );
}

function TraceIdPrompt(props: { title: string; icon?: LucideIcon; children: ReactNode }): ReactElement {
  const [text, setText] = useState(useParam("id"));
  function open(): void {
    openHref(traceHref(text.trim()));
    // Submitting the same ID again checks whether the trace has arrived.
    refresh();
  }
  const form = (
    <>
      <SearchInput label="Trace ID" value={text} onChange={setText} onSubmit={open} />
      <Button variant="primary" onPress={open}>
        Open
      </Button>
      <Link className="button default" href={() => screenHref("traces")}>
        Search traces
      </Link>
    </>
  );
  return (
    <Screen title="Trace">
      <div className="panel fill trace-prompt">
        <EmptyState {...props} action={form} />
      </div>
    </Screen>
  );
}
