// The URL parameters of the logs screen that several components use.

import { useMemo } from "react";
import { CLUSTER_LABEL, useIsFederated } from "../../api/federation";
import { addSearchFilter, isPlainSearch } from "../../query/logSearch";
import { type Params, setParams, useParamList } from "../../state/url";
import { addFieldFilter, LEVEL_FIELD, type QueryField, SERVICE_FIELD } from "./logQueries";

const DEFAULT_FIELDS = [LEVEL_FIELD, SERVICE_FIELD];
const FEDERATED_DEFAULT_FIELDS = [LEVEL_FIELD, CLUSTER_LABEL, SERVICE_FIELD];

/** Shows another query. The open line is closed, because it may no longer match. */
export function showQuery(query: string, params?: Params): void {
  setParams({ q: query, search: undefined, line: undefined, ...params });
}

/** Shows the editor's text. A search has its own parameter, because all words in `q` are literal. */
export function showText(text: string): void {
  if (isPlainSearch(text)) showQuery("", { search: text.trim() });
  else showQuery(text);
}

/** Includes or excludes a value of a field. A search stays a search, and LogQL stays LogQL. */
export function showFilter(query: string, field: QueryField, value: string, isExcluded: boolean): void {
  const params = new URLSearchParams(location.search);

  if (params.get("q")?.trim()) showQuery(addFieldFilter(query, field, value, isExcluded));
  else showText(addSearchFilter(params.get("search") ?? "", { name: field.name, value, isExcluded }));
}

function toggle(names: readonly string[], name: string): string[] {
  return names.includes(name) ? names.filter((other) => other !== name) : [...names, name];
}

/**
 * Returns the fields that are shown as columns or expanded in the sidebar, and a function that adds or removes one.
 * The parameter lists the differences from the default.
 */
export function useFieldChoice(param: "column" | "expand"): [string[], (name: string) => void] {
  const toggled = useParamList(param);
  const defaults = useIsFederated() ? FEDERATED_DEFAULT_FIELDS : DEFAULT_FIELDS;
  const names = useMemo(() => toggled.reduce(toggle, defaults), [toggled, defaults]);
  return [names, (name) => setParams({ [param]: toggle(toggled, name) }, { replace: true })];
}
