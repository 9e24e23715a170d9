// The URL parameters of the logs screen that several components use.

import { useMemo } from "react";
import { CLUSTER_LABEL, useIsFederated } from "../../api/federation";
import { type Params, setParams, useParamList } from "../../state/url";
import { LEVEL_FIELD, SERVICE_FIELD } from "./logQueries";

const DEFAULT_FIELDS = [LEVEL_FIELD, SERVICE_FIELD];
const FEDERATED_DEFAULT_FIELDS = [LEVEL_FIELD, CLUSTER_LABEL, SERVICE_FIELD];

/** Shows another query. The open line is closed, because it may no longer match. */
export function showQuery(query: string, params?: Params): void {
  setParams({ q: query, line: undefined, ...params });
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
