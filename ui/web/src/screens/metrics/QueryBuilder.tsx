// Filters and groups a PromQL query by the labels of its metric, without typing.

import { Check, ChevronDown, ChevronLeft, Funnel, X } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { ApiRequest } from "../../api/client";
import { secondsParams } from "../../api/series";
import { Button, IconButton } from "../../components/Button";
import { SearchInput, SegmentedControl } from "../../components/inputs";
import { PopoverDialog } from "../../components/Overlay";
import { QueryResult } from "../../components/Panel";
import { focusOnMount } from "../../lib/browser";
import { findSelectors, groupBy } from "../../query/promql";
import { findFilterValues, findMatchers, replaceMatchers, setLabelFilter } from "../../query/promqlFilters";
import { useTimeRange } from "../../state/timeRange";
import { useLimitedApi } from "./useSeries";
import "./metrics.css";

const MAX_LOADED_CHOICES = 10_000;
const MAX_LISTED_CHOICES = 100;
const OPERATORS = [
  { value: "is", label: "is" },
  { value: "not", label: "is not" },
] as const;

interface QueryBuilderProps {
  query: string;
  onChange(query: string): void;
}

export function QueryBuilder({ query, onChange }: QueryBuilderProps): ReactElement {
  const hasSelector = findSelectors(query).length > 0;
  const filterButton = (
    <Button icon={Funnel} isDisabled={!hasSelector}>
      Filter by label
      <ChevronDown />
    </Button>
  );
  const groupButton = (
    <Button isDisabled={!hasSelector}>
      Group by
      <ChevronDown />
    </Button>
  );

  function group(label: string, close: () => void): void {
    close();
    onChange(groupBy(query, label));
  }

  return (
    <>
      <PopoverDialog label="Filter by label" placement="bottom start" trigger={filterButton}>
        {(close) => <FilterForm {...{ query, onChange, close }} />}
      </PopoverDialog>
      <PopoverDialog label="Group by" placement="bottom start" trigger={groupButton}>
        {(close) => <LabelList query={query} onSelect={(label) => group(label, close)} />}
      </PopoverDialog>
      {findMatchers(query).map(({ text }) => (
        <span key={text} className="metrics-filter">
          <code className="truncate" title={text}>
            {text}
          </code>
          <IconButton
            isSmall
            icon={X}
            label={`Remove filter ${text}`}
            onPress={() => onChange(replaceMatchers(query, (matcher) => matcher.text === text))}
          />
        </span>
      ))}
    </>
  );
}

function FilterForm({ query, onChange, close }: QueryBuilderProps & { close(): void }): ReactElement {
  const [label, setLabel] = useState<string>();
  const [isExcluded, setIsExcluded] = useState(false);
  if (label === undefined) return <LabelList query={query} onSelect={setLabel} />;

  const selected = findFilterValues(query, { label, isExcluded });
  const toggle = (value: string): string[] =>
    selected.includes(value) ? selected.filter((other) => other !== value) : [...selected, value];

  // The list must also offer the values that the current filter excludes.
  const unfiltered = replaceMatchers(query, (matcher) => matcher.label === label);
  return (
    <div className="stack metrics-choices">
      <div className="row">
        <IconButton isSmall icon={ChevronLeft} label="Other labels" onPress={() => setLabel(undefined)} />
        <code className="fill truncate">{label}</code>
        <SegmentedControl
          label="Operator"
          options={OPERATORS}
          value={isExcluded ? "not" : "is"}
          onChange={(operator) => setIsExcluded(operator === "not")}
        />
      </div>
      <ChoiceList
        noun="values"
        path={`/api/v1/label/${encodeURIComponent(label)}/values`}
        query={unfiltered}
        selected={selected}
        onSelect={(value) => onChange(setLabelFilter(query, { label, isExcluded, values: toggle(value) }))}
      />
      <Button onPress={close}>Done</Button>
    </div>
  );
}

function LabelList(props: Pick<ChoiceListProps, "query" | "onSelect">): ReactElement {
  return (
    <div className="stack metrics-choices">
      <ChoiceList {...props} noun="labels" path="/api/v1/labels" omitted={["__name__", "le"]} />
    </div>
  );
}

interface ChoiceListProps extends Pick<ApiRequest, "path"> {
  noun: string;
  /** The choices come from the series of this query's first selector. */
  query: string;
  omitted?: readonly string[];
  selected?: readonly string[];
  onSelect(choice: string): void;
}

function ChoiceList({ noun, path, query, omitted = [], selected, onSelect }: ChoiceListProps): ReactNode {
  const [search, setSearch] = useState("");
  // A matcher with a dashboard variable would select no series.
  const literal = replaceMatchers(query, ({ value }) => value.includes("$"));
  const selector = findSelectors(literal).find(({ text }) => text !== "{}")?.text;
  const params = { "match[]": selector, ...secondsParams(useTimeRange()), limit: MAX_LOADED_CHOICES };
  const loaded = useLimitedApi<string[]>({ path, params });

  const matching = [...new Set([...(loaded.response?.data ?? []), ...(selected ?? [])])].filter(
    (choice) => !omitted.includes(choice) && choice.toLowerCase().includes(search.toLowerCase()),
  );
  const isIncomplete = loaded.isTruncated || matching.length > MAX_LISTED_CHOICES;
  return (
    <>
      <SearchInput
        ref={focusOnMount}
        label={`Search ${noun}`}
        value={search}
        onChange={setSearch}
        onSubmit={() => matching[0] !== undefined && onSelect(matching[0])}
      />
      <QueryResult query={loaded}>
        {() => (
          <div className="choice-list">
            {matching.length === 0 && <span className="secondary">No {noun} found.</span>}
            {matching.slice(0, MAX_LISTED_CHOICES).map((choice) => (
              <Button
                key={choice}
                variant="quiet"
                aria-pressed={selected?.includes(choice)}
                onPress={() => onSelect(choice)}
              >
                <code className="truncate">{choice}</code>
                {selected?.includes(choice) && <Check />}
              </Button>
            ))}
            {isIncomplete && <span className="secondary">Not all {noun} are listed.</span>}
          </div>
        )}
      </QueryResult>
    </>
  );
}
