// The controls for a dashboard's variables and scrape interval, and its links.

import { Check, ChevronDown } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { ListBox, ListBoxItem } from "react-aria-components";
import { Button } from "../../components/Button";
import { SearchInput, Select } from "../../components/inputs";
import { PopoverDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { capitalize, formatCount } from "../../lib/format";
import { toDurationLiteral } from "../../lib/time";
import { setParams, useParam } from "../../state/url";
import { DashboardLinks } from "./DashboardLinks";
import { IgnoredOptions } from "./IgnoredOptions";
import { ignoredDashboardOptions } from "./model/ignoredOptions";
import { ALL_VALUE, type Variable } from "./model/interpolate";
import { CHANGED_PARAM } from "./model/variables";
import type { DashboardContext } from "./useDashboardContext";

const HIDDEN_TYPES = ["datasource", "constant", "adhoc"];
const SCRAPE_INTERVALS = ["5s", "15s", "30s", "1m", "2m", "5m"];
const MAX_LISTED_OPTIONS = 200;

export function VariableBar({ context }: { context: DashboardContext }): ReactElement {
  const { dashboard, variables, scrapeMs, warnings } = context;
  const scrape = useParam("scrape");
  const all = [...variables.values()];
  const shown = all.filter(({ json }) => json.hide !== 2 && !HIDDEN_TYPES.includes(json.type));
  const problems = [
    ...new Set(warnings),
    ...all.flatMap(({ json, error }) => (error ? `Variable ${json.name}: ${error}` : [])),
  ];
  const ignored = useMemo(() => ignoredDashboardOptions(dashboard, variables), [dashboard, variables]);
  const scrapeOptions = [
    { value: "", label: scrape ? "Default" : `Default (${toDurationLiteral(scrapeMs)})` },
    ...SCRAPE_INTERVALS.map((value) => ({ value, label: value })),
  ];

  return (
    <>
      <div className="row wrap dashboard-variables" aria-busy={context.isLoading}>
        {shown.map((variable) => (
          <div key={variable.json.name} className="row">
            <span className="secondary">{labelOf(variable)}</span>
            {variable.json.type === "textbox" ? (
              <TextControl key={variable.selected[0]?.value} variable={variable} />
            ) : (
              <ListControl variable={variable} />
            )}
          </div>
        ))}
        <span className="fill" />
        <DashboardLinks context={context} />
        <IgnoredOptions names={ignored} />
        <div className="row">
          <span className="secondary">Scrape interval</span>
          <Select
            label="Scrape interval"
            options={scrapeOptions}
            value={scrape}
            onChange={(scrape) => setParams({ scrape })}
          />
        </div>
      </div>
      {problems.length > 0 && <Notice tone="warning">{problems.map(capitalize).join("\n")}</Notice>}
    </>
  );
}

function labelOf({ json }: Variable): string {
  return String(json.label || json.name);
}

function selectValues({ json }: Variable, values: string[]): void {
  const changed = new Set(new URLSearchParams(location.search).getAll(CHANGED_PARAM)).add(json.name);
  setParams({ [`var-${json.name}`]: values, [CHANGED_PARAM]: [...changed] });
}

function TextControl({ variable }: { variable: Variable }): ReactElement {
  const [draft, setDraft] = useState(variable.selected[0]?.value ?? "");
  const apply = (): void => selectValues(variable, [draft]);
  return (
    <input
      className="input"
      aria-label={labelOf(variable)}
      value={draft}
      onChange={(event) => setDraft(event.target.value)}
      onBlur={apply}
      onKeyDown={({ key }) => key === "Enter" && apply()}
    />
  );
}

function ListControl({ variable }: { variable: Variable }): ReactElement {
  const label = labelOf(variable);
  const text = (variable.isAll ? "All" : variable.selected.map(({ text }) => text).join(", ")) || "None";
  const trigger = (
    <Button aria-label={`${label}: ${text}`}>
      <span className="truncate">{text}</span>
      <ChevronDown />
    </Button>
  );
  return (
    <PopoverDialog label={label} trigger={trigger}>
      {(close) => <OptionList variable={variable} close={close} />}
    </PopoverDialog>
  );
}

function OptionList({ variable, close }: { variable: Variable; close(): void }): ReactElement {
  const { json, options, selected, isAll } = variable;
  const [filter, setFilter] = useState("");
  // The variable lags behind the URL while it loads, so quick clicks need their own state.
  const [chosen, setChosen] = useState(isAll ? [ALL_VALUE] : selected.map(({ value }) => value));
  const choices = json.includeAll ? [{ text: "All", value: ALL_VALUE }, ...options] : options;
  const matching = choices.filter(({ text }) => text.toLowerCase().includes(filter.toLowerCase()));

  function toggle(value: string): void {
    const isExclusive = !json.multi || value === ALL_VALUE;
    const others = isExclusive ? [] : chosen.filter((other) => other !== value && other !== ALL_VALUE);
    const values = chosen.includes(value) && others.length > 0 ? others : [...others, value];
    setChosen(values);
    selectValues(variable, values);
    if (isExclusive) close();
  }

  return (
    <div className="stack dashboard-options">
      <SearchInput label="Filter values" value={filter} onChange={setFilter} />
      <ListBox className="option-list" aria-label="Values" renderEmptyState={() => "No values"}>
        {matching.slice(0, MAX_LISTED_OPTIONS).map(({ text, value }) => (
          <ListBoxItem
            key={value}
            id={`=${value}`}
            className="option"
            textValue={text || "Empty"}
            onAction={() => toggle(value)}
          >
            <span className="fill truncate">{text}</span>
            {chosen.includes(value) && <Check aria-label="Selected" />}
          </ListBoxItem>
        ))}
      </ListBox>
      {matching.length > MAX_LISTED_OPTIONS && (
        <span className="secondary">
          {formatCount(matching.length - MAX_LISTED_OPTIONS)} more match the filter.
        </span>
      )}
    </div>
  );
}
