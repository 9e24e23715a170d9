// Example log lines and spans, with links to their traces and to the source code.

import type { ReactElement } from "react";
import type { TimedExample } from "../api/correlate";
import type { RelatedExample } from "../api/generated";
import { summarizeLog } from "../api/logs";
import { ExternalLink, Link } from "../components/Link";
import { LogLevelLabel } from "../components/LogLevel";
import { clip, formatSeconds } from "../lib/format";
import { formatClock } from "../lib/time";
import { traceHref } from "../state/links";
import { useTimeZone } from "../state/timeRange";
import "./related.css";

const MAX_TEXT_LENGTH = 240;

export function Examples({ examples }: { examples: readonly TimedExample[] }): ReactElement {
  return (
    <ul className="related-examples">
      {examples.map((example, index) => (
        <Example key={index} example={example} />
      ))}
    </ul>
  );
}

function Example({ example }: { example: TimedExample }): ReactElement {
  const { time, trace_id: traceId, source_links: [source] = [] } = example;
  const isLog = "line" in example;
  return (
    <li>
      <span className="secondary mono">{formatClock(time * 1000, useTimeZone())}</span>
      {isLog ? <LogLevelLabel level={example.level} /> : <span className="related-span-label">span</span>}
      <span className="mono">{isLog ? <LogText line={example.line} /> : <SpanText span={example} />}</span>
      <span className="related-example-links row secondary">
        {source && (
          <ExternalLink url={source.url}>
            <span className="truncate">{`${source.path.split("/").at(-1)}:${source.line}`}</span>
          </ExternalLink>
        )}
        {traceId && <Link href={() => traceHref(traceId, isLog ? undefined : example.span_id)}>Trace</Link>}
      </span>
    </li>
  );
}

function LogText({ line }: { line: string }): string {
  const { message, details } = summarizeLog({ timestamp: "", labels: {}, line, cursor: "" });
  return clip(`${message} ${details}`, MAX_TEXT_LENGTH);
}

function SpanText({ span }: { span: Extract<RelatedExample, { span_id: string }> }): ReactElement {
  const { name, duration_ms, error } = span;
  return (
    <>
      {clip(name, MAX_TEXT_LENGTH)} <span className="secondary">{formatSeconds(duration_ms / 1000)}</span>{" "}
      {error !== undefined && <span className="text-error">{clip(error || "failed", MAX_TEXT_LENGTH)}</span>}
    </>
  );
}
