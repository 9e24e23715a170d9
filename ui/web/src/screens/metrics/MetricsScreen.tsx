// The metrics screen: PromQL queries, each of which starts a chart or joins the chart of the previous query.

import { Layers2, List, Plus, X } from "lucide-react";
import type { ReactElement } from "react";
import { Button, IconButton, Toggle } from "../../components/Button";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { setParams, useParam, useParamList, useUrlUpdates } from "../../state/url";
import { CreateAlertButton } from "../alerts/CreateAlertButton";
import { MetricBrowser } from "./MetricBrowser";
import { groupQueries, panelParam, removeQueryParams, setOption } from "./panelParams";
import { QueryBuilder } from "./QueryBuilder";
import { SeriesPanel } from "./SeriesPanel";

const MAX_QUERIES = 10;

export default function MetricsScreen(): ReactElement {
  useUrlUpdates();
  const listed = useParamList("q");
  const queries = listed.length > 0 ? listed : [""];
  const charts = groupQueries(new URLSearchParams(location.search), Math.min(queries.length, MAX_QUERIES));

  return (
    <Screen title="Metrics">
      {charts.map((members) => (
        <ChartSection key={members[0]} {...{ queries, members }} isCompact={charts.length > 1} />
      ))}
      {queries.length > MAX_QUERIES && <Notice>Only the first {MAX_QUERIES} queries are shown.</Notice>}
    </Screen>
  );
}

interface ChartSectionProps {
  queries: readonly string[];
  /** The indexes of the chart's queries. */
  members: readonly [number, ...number[]];
  isCompact: boolean;
}

function ChartSection({ queries, members, isCompact }: ChartSectionProps): ReactElement {
  const [first] = members;
  const requested = Number(useParam("browse")) - 1;
  const browsed = members.includes(requested) ? requested : members.find((index) => !queries[index]?.trim());
  const [query = "", ...otherQueries] = members.map((index) => queries[index] ?? "");

  function setQuery(index: number, text: string): void {
    if (text === queries[index] && index !== browsed) return;
    setParams({ q: queries.with(index, text), [panelParam("series", first)]: undefined, browse: undefined });
  }

  return (
    <>
      {members.map((index) => (
        <QuerySection
          key={index}
          {...{ queries, index }}
          isJoined={index !== first}
          isBrowsing={index === browsed}
          onChange={(text) => setQuery(index, text)}
        />
      ))}
      {browsed === undefined ? (
        <SeriesPanel language="promql" index={first} {...{ query, otherQueries, isCompact }} />
      ) : (
        <MetricBrowser onSelect={(text) => setQuery(browsed, text)} />
      )}
    </>
  );
}

interface QuerySectionProps {
  queries: readonly string[];
  index: number;
  isJoined: boolean;
  isBrowsing: boolean;
  onChange(query: string): void;
}

function QuerySection({ queries, index, isJoined, isBrowsing, onChange }: QuerySectionProps): ReactElement {
  const query = queries[index] ?? "";
  const number = index + 1;
  const hasOthers = queries.length > 1;
  const isEmpty = query.trim() === "";

  function add(): void {
    setParams({ q: [...queries, ""], [panelParam("overlay", queries.length)]: "on" });
  }

  function remove(): void {
    setParams({ ...removeQueryParams(new URLSearchParams(location.search), index), browse: undefined });
  }

  return (
    <div className="metrics-query">
      <QueryEditor
        language="promql"
        label={hasOthers ? `PromQL query ${number}` : "PromQL query"}
        value={query}
        placeholder="Enter a PromQL query, or select a metric below"
        onRun={onChange}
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
        {hasOthers && (
          <IconButton icon={X} variant="default" label={`Remove query ${number}`} onPress={remove} />
        )}
      </QueryEditor>
      {(hasOthers || !isEmpty) && (
        <div className="row wrap">
          {hasOthers && <strong className="secondary">Query {number}</strong>}
          <QueryBuilder query={query} onChange={onChange} />
          <span className="fill" />
          {index > 0 && (
            <Toggle
              icon={Layers2}
              isSelected={isJoined}
              onChange={(isOn) => setOption("overlay", index, isOn ? "on" : undefined)}
            >
              Same chart as query {index}
            </Toggle>
          )}
          {number === queries.length && (
            <Button icon={Plus} isDisabled={number >= MAX_QUERIES || queries.includes("")} onPress={add}>
              Add query
            </Button>
          )}
        </div>
      )}
    </div>
  );
}
