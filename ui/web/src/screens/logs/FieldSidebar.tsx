// The fields of the matching lines. The server counts their values over the whole time range.

import { ChevronDown, ChevronRight } from "lucide-react";
import { type ReactElement, useState } from "react";
import { filterWarnings } from "../../api/useApi";
import { SearchInput } from "../../components/inputs";
import { Panel, QueryResult } from "../../components/Panel";
import { FilterButtons } from "../../components/PropertyList";
import { clip, formatCount, formatNumber } from "../../lib/format";
import { setParams, useParam } from "../../state/url";
import type { QueryField } from "./logQueries";
import { MAX_VALUES, useFields, useTopValues } from "./useFields";
import { showFilter, useFieldChoice } from "./viewState";

const INITIAL_VALUES = 8;
const MAX_VALUE_LENGTH = 200;

export function FieldSidebar({ query }: { query: string }): ReactElement {
  const { fields, labels, detected } = useFields(query);
  const [expanded, toggleExpanded] = useFieldChoice("expand");
  const search = useParam("field_search");
  const matching = fields.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()));
  const shownWarnings = [labels, detected].flatMap(({ response }) => response?.warnings ?? []);
  const groups = [
    { title: "Stream labels", members: matching.filter(({ source }) => source === "stream") },
    { title: "Detected fields", members: matching.filter(({ source }) => source !== "stream") },
  ].filter(({ members }) => members.length > 0);
  return (
    <Panel title="Fields" className="logs-fields" isFlush>
      <SearchInput
        label="Find a field"
        value={search}
        onChange={(value) => setParams({ field_search: value }, { replace: true })}
      />
      <QueryResult query={detected} supportingQueries={[labels]}>
        {() => (
          <div className="logs-field-groups">
            {groups.length === 0 && <p className="secondary">No field has this name.</p>}
            {groups.map(({ title, members }) => (
              <div key={title}>
                <h3 className="secondary">{title}</h3>
                {members.map((field) => {
                  const isExpanded = expanded.includes(field.name);
                  return (
                    <div key={field.name}>
                      <button
                        type="button"
                        className="logs-field row"
                        aria-expanded={isExpanded}
                        title={field.name}
                        onClick={() => toggleExpanded(field.name)}
                      >
                        {isExpanded ? <ChevronDown /> : <ChevronRight />}
                        <span className="truncate">{field.name}</span>
                      </button>
                      {isExpanded && (
                        <FieldValues query={query} field={field} shownWarnings={shownWarnings} />
                      )}
                    </div>
                  );
                })}
              </div>
            ))}
          </div>
        )}
      </QueryResult>
    </Panel>
  );
}

interface FieldValuesProps {
  query: string;
  field: QueryField;
  /** The warnings at the top of the sidebar, which the field does not repeat. */
  shownWarnings: readonly string[];
}

function FieldValues({ query, field, shownWarnings }: FieldValuesProps): ReactElement {
  const [limit, setLimit] = useState(INITIAL_VALUES);
  const { values, counts } = useTopValues(query, field);
  return (
    <QueryResult query={filterWarnings(counts, (text) => !shownWarnings.includes(text))} skeletonHeight={44}>
      {() => (
        <ul className="logs-values" aria-label={`Values of ${field.name}`}>
          {values.slice(0, limit).map(({ value, count }) => (
            <li key={value} className="logs-value row">
              <span
                className="logs-value-bar"
                style={{ width: `${(100 * count) / (values[0]?.count ?? 1)}%` }}
              />
              <span className="fill truncate" title={clip(value, MAX_VALUE_LENGTH)}>
                {clip(value, MAX_VALUE_LENGTH)}
              </span>
              <span className="logs-value-actions">
                <FilterButtons
                  subject={clip(value, MAX_VALUE_LENGTH)}
                  onFilter={(isExcluded) => showFilter(query, field, value, isExcluded)}
                />
              </span>
              <span className="secondary numeric" title={formatCount(count)}>
                {formatNumber(count)}
              </span>
            </li>
          ))}
          {values.length === 0 && <li className="secondary">No values</li>}
          {values.length > limit && (
            <li className="secondary">
              {limit === MAX_VALUES ? (
                `The ${MAX_VALUES} most frequent values`
              ) : (
                <button type="button" className="logs-more" onClick={() => setLimit(MAX_VALUES)}>
                  Show {Math.min(values.length, MAX_VALUES) - limit} more
                </button>
              )}
            </li>
          )}
        </ul>
      )}
    </QueryResult>
  );
}
