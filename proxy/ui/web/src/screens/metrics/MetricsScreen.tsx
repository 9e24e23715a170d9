// The metrics screen: one editor and one panel per PromQL query.

import { List, Plus, X } from "lucide-react";
import type { ReactElement } from "react";
import { IconButton, Toggle } from "../../components/Button";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { setParams, useParam, useParamList } from "../../state/url";
import { CreateAlertButton } from "../alerts/CreateAlertButton";
import { GroupByMenu } from "./GroupByMenu";
import { MetricBrowser } from "./MetricBrowser";
import { panelParam, removeQueryParams } from "./panelParams";
import { SeriesPanel } from "./SeriesPanel";

const MAX_QUERIES = 10;

export default function MetricsScreen(): ReactElement {
  const listed = useParamList("q");
  const queries = listed.length > 0 ? listed : [""];
  return (
    <Screen title="Metrics">
      {queries.slice(0, MAX_QUERIES).map((_, index) => (
        <QuerySection key={panelParam("chart", index)} queries={queries} index={index} />
      ))}
      {queries.length > MAX_QUERIES && <Notice>Only the first {MAX_QUERIES} queries are shown.</Notice>}
    </Screen>
  );
}

function QuerySection({ queries, index }: { queries: readonly string[]; index: number }): ReactElement {
  const query = queries[index] ?? "";
  const [number, hasOthers, isEmpty] = [String(index + 1), queries.length > 1, query.trim() === ""];
  const isBrowsing = useParam("browse") === number || isEmpty;
  function setQuery(text: string): void {
    if (text === query && !isBrowsing) return;
    setParams({ q: queries.with(index, text), [panelParam("series", index)]: undefined, browse: undefined });
  }
  function add(): void {
    setParams({ q: [...queries, ""] });
    // The new editor can be below the visible panels.
    requestAnimationFrame(() => document.querySelector(".screen")?.scrollIntoView({ block: "end" }));
  }
  function remove(): void {
    setParams({ ...removeQueryParams(new URLSearchParams(location.search), index), browse: undefined });
  }
  return (
    <>
      <QueryEditor
        language="promql"
        label={hasOthers ? `PromQL query ${number}` : "PromQL query"}
        value={query}
        placeholder="Enter a PromQL query, or select a metric below"
        onRun={setQuery}
      >
        {!isEmpty && (
          <Toggle
            icon={List}
            isSelected={isBrowsing}
            onChange={(isOn) => setParams({ browse: isOn ? number : undefined })}
          >
            Browse metrics
          </Toggle>
        )}
        {!isEmpty && <CreateAlertButton language="promql" query={query} duration="5m" />}
        {(hasOthers || !isEmpty) && (
          <IconButton
            icon={Plus}
            variant="default"
            label="Add query"
            isDisabled={queries.length >= MAX_QUERIES || queries.includes("")}
            onPress={add}
          />
        )}
        {hasOthers && (
          <IconButton icon={X} variant="default" label={`Remove query ${number}`} onPress={remove} />
        )}
      </QueryEditor>
      {isBrowsing ? (
        <MetricBrowser onSelect={setQuery} />
      ) : (
        <SeriesPanel
          language="promql"
          query={query}
          index={index}
          isCompact={hasOthers}
          actions={<GroupByMenu query={query} onChange={setQuery} />}
        />
      )}
    </>
  );
}
