// The URL parameters of the series panels. Those of the second and later panels end in the panel's number.

import { type Params, setParams } from "../../state/url";

const PANEL_OPTIONS = [
  "chart",
  "series",
  "series_limit",
  "series_rank",
  "series_sort",
  "usual",
  "exemplars",
] as const;

export type PanelOption = (typeof PANEL_OPTIONS)[number];

export function panelParam(option: PanelOption, index: number): string {
  return index === 0 ? option : `${option}${index + 1}`;
}

export function setOption(option: PanelOption, index: number, value: string | undefined): void {
  setParams({ [panelParam(option, index)]: value });
}

/** Returns the parameters that remove a query, and that keep the options of later queries with them. */
export function removeQueryParams(search: URLSearchParams, removed: number): Params {
  const queries = search.getAll("q");
  const moves = queries
    .slice(removed)
    .flatMap((_, offset) =>
      PANEL_OPTIONS.map((option) => [
        panelParam(option, removed + offset),
        search.get(panelParam(option, removed + offset + 1)) ?? undefined,
      ]),
    );
  return { ...Object.fromEntries(moves), q: queries.toSpliced(removed, 1) };
}
