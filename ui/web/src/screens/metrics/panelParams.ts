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
  "stack",
  "log_scale",
  "overlay",
] as const;

export type PanelOption = (typeof PANEL_OPTIONS)[number];

export function panelParam(option: PanelOption, index: number): string {
  return index === 0 ? option : `${option}${index + 1}`;
}

export function setOption(option: PanelOption, index: number, value: string | undefined): void {
  setParams({ [panelParam(option, index)]: value });
}

function isOverlaid(search: URLSearchParams, index: number): boolean {
  return search.get(panelParam("overlay", index)) === "on";
}

/** Returns the indexes of the queries of each chart. A chart has the options of its first query. */
export function groupQueries(search: URLSearchParams, count: number): [number, ...number[]][] {
  const charts: [number, ...number[]][] = [];
  for (let index = 0; index < count; index++) {
    const previous = charts.at(-1);
    if (previous && isOverlaid(search, index)) previous.push(index);
    else charts.push([index]);
  }
  return charts;
}

/** Returns the parameters that remove a query, and that keep the options of later queries with them. */
export function removeQueryParams(search: URLSearchParams, removed: number): Params {
  const queries = search.getAll("q");
  // If the next query is in the same chart, it inherits the options of the removed one.
  const first = removed + Number(isOverlaid(search, removed + 1));
  const moves = queries
    .slice(first)
    .flatMap((_, offset) =>
      PANEL_OPTIONS.map((option) => [
        panelParam(option, first + offset),
        search.get(panelParam(option, first + offset + 1)) ?? undefined,
      ]),
    );
  return { ...Object.fromEntries(moves), q: queries.toSpliced(removed, 1) };
}
