// The side panel that compares the error lines, or all matching lines, with the rest.

import type { ReactElement } from "react";
import { secondsParams } from "../../api/series";
import { ComparePanel } from "../../compare/ComparePanel";
import { SegmentedControl } from "../../components/inputs";
import { SidePanel } from "../../components/SidePanel";
import { useTimeRange } from "../../state/timeRange";
import { setParams, useChoiceParam } from "../../state/url";
import { addParsers, appendStage, LEVEL_FIELD, type QueryField } from "./logQueries";
import { useFields } from "./useFields";
import { showFilter, showQuery } from "./viewState";

const ERROR_FILTER = `| ${LEVEL_FIELD}=~"error|critical|fatal|SEVERE"`;
const SELECTIONS = [
  { value: "errors", label: "Error lines" },
  { value: "query", label: "Matching lines" },
] as const;

export default function LogComparison({ query }: { query: string }): ReactElement {
  const selection = useChoiceParam("compare", ["errors", "query"]);
  const range = secondsParams(useTimeRange());
  const { fields, detected } = useFields(query);
  // Without parsers, the server would only compare labels and metadata.
  const parsed = addParsers(query, [...new Set(fields.flatMap(({ parsers }) => parsers))].sort());
  const sides =
    selection === "errors"
      ? { selection: appendStage(parsed, ERROR_FILTER), baseline: parsed }
      : { selection: parsed };
  function filter(name: string, value: string, isExcluded: boolean): void {
    const field = fields.find((other) => other.name === name);
    const undetected: QueryField = { name, source: "metadata", parsers: [] };
    showFilter(field ? query : parsed, field ?? undetected, value, isExcluded);
  }
  return (
    <SidePanel
      label="Compare"
      actions={
        <SegmentedControl
          label="Selection"
          options={SELECTIONS}
          value={selection}
          onChange={(compare) => setParams({ compare })}
        />
      }
      onClose={() => setParams({ compare: undefined })}
    >
      {(detected.response || detected.error) && (
        <ComparePanel
          params={{ signal: "logs", ...sides, ...range }}
          onFilter={filter}
          onCondition={(condition) => showQuery(appendStage(parsed, `| ${condition}`))}
        />
      )}
    </SidePanel>
  );
}
