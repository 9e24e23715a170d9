// Panels, and the loading, error and warning states of the requests that they display.

import { Ellipsis, LayoutGrid, ListTree, Terminal } from "lucide-react";
import { type ReactElement, type ReactNode, useId, useState } from "react";
import { type ApiRequest, toCurl } from "../api/client";
import { type ApiQuery, useApi } from "../api/useApi";
import { deduplicateWarnings } from "../api/warnings";
import { copyText } from "../lib/browser";
import { capitalize, formatSeconds } from "../lib/format";
import { lazyComponent } from "../lib/lazyComponent";
import { useQueryScope } from "../state/session";
import { Button, IconButton } from "./Button";
import { ActionMenu, ModalDialog } from "./Overlay";
import { Notice } from "./status";
import "./Panel.css";

/** The query routes that can be explained, each with the route that explains it. */
const EXPLAIN_PATHS: readonly [RegExp, string][] = [
  [/^\/api\/v1\/query(_range)?$/, "/api/v1/explain"],
  [/^\/loki\/api\/v1\/query(_range)?$|^\/api\/v1\/logs\/export$/, "/loki/api/v1/explain"],
  [/^\/tempo\/api\/(search|metrics\/query_range)$/, "/tempo/api/explain"],
];

/** The query routes whose results a dashboard can show. */
const DASHBOARD_PATHS = /\/(query(_range)?|sql|logs\/export)$/;

const AddToDashboard = lazyComponent(() => import("../screens/dashboards/edit/AddToDashboard"));

interface PanelProps {
  title: string;
  /** Secondary text after the title, such as `20 of 1,340 series`. */
  note?: ReactNode;
  actions?: ReactNode;
  /** Removes the padding, for tables and lists that reach the edges. */
  isFlush?: boolean;
  /** Pass `fill` to take the remaining height of the screen. */
  className?: string;
  children: ReactNode;
}

export function Panel({ title, note, actions, isFlush, className = "", children }: PanelProps): ReactElement {
  const titleId = useId();
  return (
    <section className={`panel ${className}`} aria-labelledby={titleId}>
      <header className="panel-header">
        <h2 id={titleId} className="truncate">
          {title}
        </h2>
        <span className="fill secondary truncate">{note}</span>
        {actions}
      </header>
      <div className={`panel-body ${isFlush ? "flush" : ""}`}>{children}</div>
    </section>
  );
}

interface QueryResultProps<T> {
  query: ApiQuery<T>;
  /** Other requests that contribute to the content. Their warnings and errors are shown too. */
  supportingQueries?: readonly ApiQuery<unknown>[];
  /** The height of the placeholder before the first response. */
  skeletonHeight?: number;
  children(data: T): ReactNode;
}

/** Shows a response with its warnings and infos, or the error. The previous response is dimmed while one loads. */
export function QueryResult<T>(props: QueryResultProps<T>): ReactElement {
  const { query, supportingQueries = [], skeletonHeight = 120, children } = props;
  const queries = [query, ...supportingQueries];
  const warnings = deduplicateWarnings(queries.flatMap(({ response }) => response?.warnings ?? []));
  const infos = query.response?.infos ?? [];
  const failed = queries.filter(({ error }) => error);
  function retry(): void {
    for (const failedQuery of failed) failedQuery.retry();
  }
  return (
    <>
      {failed[0] && (
        <Notice tone="error" action={<Button onPress={retry}>Retry</Button>}>
          {capitalize(failed[0].error?.message ?? "")}
        </Notice>
      )}
      {warnings.length > 0 && <Notice tone="warning">{warnings.map(capitalize).join("\n")}</Notice>}
      {infos.length > 0 && <Notice>{infos.map(capitalize).join("\n")}</Notice>}
      {query.response ? (
        <div className="query-result" aria-busy={query.isLoading}>
          {children(query.response.data)}
        </div>
      ) : (
        query.isLoading && <div className="skeleton" aria-busy style={{ height: skeletonHeight }} />
      )}
    </>
  );
}

/** A panel for the response to a request, with Explain and "Copy as curl". */
export function QueryPanel<T>(props: Omit<PanelProps, "children"> & QueryResultProps<T>): ReactElement {
  const actions = (
    <>
      {props.actions}
      <RequestMenu query={props.query} title={props.title} />
    </>
  );
  return (
    <Panel {...props} actions={actions}>
      <QueryResult {...props} />
    </Panel>
  );
}

/** A menu with Explain, which also shows the duration of the request, and "Copy as curl". */
export function RequestMenu({
  query: { request, response },
  title,
}: {
  /** The title that "Add to dashboard" suggests. */
  title?: string;
  query: Pick<ApiQuery<unknown>, "request" | "response">;
}): ReactNode {
  const scope = useQueryScope();
  const [isExplaining, setIsExplaining] = useState(false);
  const [isAdding, setIsAdding] = useState(false);
  if (!request) return null;
  const explainPath = EXPLAIN_PATHS.find(([pattern]) => pattern.test(request.path))?.[1];
  return (
    <span className="request-menu">
      <ActionMenu
        trigger={<IconButton icon={Ellipsis} label="Request options" />}
        actions={[
          explainPath !== undefined && { label: "Explain", icon: ListTree, run: () => setIsExplaining(true) },
          DASHBOARD_PATHS.test(request.path) && {
            label: "Add to dashboard",
            icon: LayoutGrid,
            run: () => setIsAdding(true),
          },
          { label: "Copy as curl", icon: Terminal, run: () => copyText(toCurl(request, scope)) },
        ]}
      />
      {isAdding && <AddToDashboard request={request} title={title} onClose={() => setIsAdding(false)} />}
      {isExplaining && explainPath && (
        <ModalDialog title="Query plan" isWide onClose={() => setIsExplaining(false)}>
          {response && <p>The request took {formatSeconds(Math.ceil(response.durationMs) / 1000)}.</p>}
          <QueryPlan
            request={{ ...request, path: explainPath, params: { ...request.params, format: "text" } }}
          />
        </ModalDialog>
      )}
    </span>
  );
}

function QueryPlan({ request }: { request: ApiRequest }): ReactElement {
  return <QueryResult query={useApi<string>(request)}>{(plan) => <pre>{plan}</pre>}</QueryResult>;
}
