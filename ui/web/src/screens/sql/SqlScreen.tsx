// The SQL screen: a query with its result, next to the tables that it can read.

import { Clock, ListTree } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { SqlResult } from "../../api/generated";
import { findRangeParameters, sqlRequest } from "../../api/sql";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { Link } from "../../components/Link";
import { ModalDialog } from "../../components/Overlay";
import { Panel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { MODIFIER_KEY } from "../../lib/browser";
import { useTimeRange } from "../../state/timeRange";
import { currentHref, setParams, useParam } from "../../state/url";
import { EXAMPLES } from "./examples";
import { PlanText, ResultPanel } from "./ResultPanel";
import { describeUnusedRange, toExplainQuery } from "./results";
import { SchemaBrowser } from "./SchemaBrowser";
import "./sql.css";

export default function SqlScreen(): ReactElement {
  const query = useParam("q");
  const [explained, setExplained] = useState<string>();
  const rangeNotice = query.trim() && describeUnusedRange(findRangeParameters(query));
  return (
    <Screen title="SQL">
      <QueryEditor
        language="sql"
        label="SQL query"
        value={query}
        placeholder={`Enter a query, and press ${MODIFIER_KEY}+Enter to run it`}
        onRun={(q) => setParams({ q })}
      >
        {(draft) => (
          <Button icon={ListTree} isDisabled={!draft.trim()} onPress={() => setExplained(draft)}>
            Explain
          </Button>
        )}
      </QueryEditor>
      <div className="sql-layout fill">
        <div className="stack">
          {rangeNotice && <Notice icon={Clock}>{rangeNotice}</Notice>}
          {query.trim() ? <ResultPanel query={query} /> : <Examples />}
        </div>
        <SchemaBrowser />
      </div>
      {explained && (
        <ModalDialog title="Query plan" isWide onClose={() => setExplained(undefined)}>
          <QueryPlan query={explained} />
        </ModalDialog>
      )}
    </Screen>
  );
}

function QueryPlan({ query }: { query: string }): ReactElement {
  const plan = useApi<SqlResult>(sqlRequest(toExplainQuery(query), useTimeRange()));
  return <QueryResult query={plan}>{(result) => <PlanText result={result} />}</QueryResult>;
}

function Examples(): ReactElement {
  return (
    <Panel title="Examples" note="The time picker sets $start and $end" className="fill">
      <div className="sql-examples">
        {EXAMPLES.map(({ title, query }) => (
          <div key={title} className="section">
            <Link href={() => currentHref({ q: query })}>{title}</Link>
            <pre className="code-block">{query}</pre>
          </div>
        ))}
      </div>
    </Panel>
  );
}
