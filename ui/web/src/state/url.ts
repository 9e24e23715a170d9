// The URL holds all view state. Screens are one level below /ui/ and every link is relative, so the UI works
// behind any path prefix.

import { useMemo } from "react";
import { navigate, useLocationProperty, usePathname, useSearch } from "wouter/use-browser-location";
import { blockNavigation } from "./unsavedEdits";

export type ScreenName =
  | "overview"
  | "incidents"
  | "incident"
  | "slos"
  | "slo"
  | "dashboards"
  | "dashboard"
  | "metrics"
  | "logs"
  | "traces"
  | "trace"
  | "profiles"
  | "alerts"
  | "investigate"
  | "on-call"
  | "services"
  | "service"
  | "map"
  | "entities"
  | "entity"
  | "sql"
  | "targets"
  | "agents"
  | "status";

/** Query parameters. An array repeats its parameter, and `undefined` or an empty string removes it. */
export type Params = Readonly<Record<string, string | number | readonly string[] | undefined>>;

/** The parameters that stay when the user moves to another screen. */
const SHARED_PARAMS = ["tenant", "clusters", "env", "from", "to", "tz"];

export function toSearchParams(params: Params, base?: URLSearchParams): URLSearchParams {
  const search = new URLSearchParams(base);
  for (const [name, value] of Object.entries(params)) {
    search.delete(name);
    for (const item of typeof value === "object" ? value : value === "" ? [] : [value]) {
      if (item !== undefined) search.append(name, String(item));
    }
  }
  return search;
}

function toHref(screen: string, search: URLSearchParams): string {
  return String(search) ? `${screen}?${search}` : screen;
}

function lastSegment(path: string): string {
  return path.slice(path.lastIndexOf("/") + 1);
}

/** Returns a link to a screen that keeps the tenant, the clusters, the environment and the time range. */
export function screenHref(screen: ScreenName, params: Params = {}): string {
  const shared = [...new URLSearchParams(location.search)].filter(([name]) => SHARED_PARAMS.includes(name));
  return toHref(screen, toSearchParams(params, new URLSearchParams(shared)));
}

/** Returns a link to the current view with some parameters changed. */
export function currentHref(params: Params): string {
  return toHref(readScreenName(), toSearchParams(params, new URLSearchParams(location.search)));
}

/** The URL that the components show. During a `popstate` event, the location is already the next one. */
let shownUrl = new URL(location.href);

// These listeners run before those of the components. Back and Forward cannot be canceled, so a blocked step is undone
// by a new entry for the shown URL, from which Back leads to the target.
addEventListener("popstate", (event) => {
  const target = new URL(location.href);
  if (blockNavigation(shownUrl, target, false, () => history.back())) {
    event.stopImmediatePropagation();
    navigate(shownUrl);
  } else {
    shownUrl = target;
  }
});
for (const type of ["pushState", "replaceState"]) {
  addEventListener(type, () => {
    shownUrl = new URL(location.href);
  });
}

function open(href: string, replace: boolean, isInPlace: boolean): void {
  const target = new URL(href, location.href);
  if (target.href === location.href) return;

  const retry = (): void => open(href, replace, isInPlace);
  if (!blockNavigation(shownUrl, target, isInPlace, retry)) navigate(href, { replace });
}

/** Opens a link. With `replace`, Back skips the current view, which suits typing in a filter. */
export function openHref(href: string, { replace = false } = {}): void {
  open(href, replace, replace);
}

export function setParams(params: Params, { replace = false } = {}): void {
  open(currentHref(params), replace, true);
}

export function readScreenName(): string {
  return lastSegment(location.pathname);
}

export function useScreenName(): string {
  return lastSegment(usePathname());
}

/** Returns a parameter of the URL, or an empty string. Components must call `useParam` instead. */
export function readParam(name: string): string {
  return new URLSearchParams(location.search).get(name) ?? "";
}

/** Returns a parameter of the URL, or an empty string. */
export function useParam(name: string): string {
  return useLocationProperty(() => readParam(name));
}

/** Returns a parameter if it is one of `choices`, and otherwise the first choice. */
export function useChoiceParam<const T extends string>(name: string, choices: readonly [T, ...T[]]): T {
  const value = useParam(name);
  return choices.find((choice) => choice === value) ?? choices[0];
}

/** Returns all values of a repeated parameter. The array keeps its identity until the values change. */
export function useParamList(name: string): string[] {
  const json = useLocationProperty(() => JSON.stringify(new URLSearchParams(location.search).getAll(name)));
  return useMemo(() => JSON.parse(json), [json]);
}

/** Renders the caller again whenever any parameter changes. */
export function useUrlUpdates(): void {
  useSearch();
}
