// Finds the options of a dashboard that the UI ignores, by comparing its JSON with the allow lists.

import { clip } from "../../../lib/format";
import type { Variables } from "./interpolate";
import {
  type AllowList,
  ANNOTATION_OPTIONS,
  DASHBOARD_OPTIONS,
  PANEL_OPTIONS,
  ROW_OPTIONS,
  VARIABLE_OPTIONS,
} from "./knownOptions";
import { toSections } from "./layout";
import { LEADING_FIELD_MACRO, resolveLink } from "./links";
import type { DashboardJson, LinkJson, PanelJson } from "./schema";

const MAX_VALUE_LENGTH = 60;

/** An option that is off or empty has no effect, whatever it means. */
function isUnset(value: unknown): boolean {
  return value === undefined || value === null || value === false || value === "";
}

/** Returns `path: value` for each option below `path` that the list does not allow. */
function findUnknown(value: unknown, path: string, known: AllowList): string[] {
  const allowed = known.get(path);
  if (isUnset(value) || allowed?.length === 0 || allowed?.includes(String(value))) return [];

  const describe = (): string[] => [`${path}: ${clip(JSON.stringify(value), MAX_VALUE_LENGTH)}`];
  if (typeof value !== "object" || value === null) return describe();

  const prefix = path && `${path}.`;
  // Angular's `$$hashKey` is not an option.
  const children = Object.entries(value).filter(([key]) => !key.startsWith("$$"));
  const unknown = children.flatMap(([key, child]) =>
    findUnknown(child, Array.isArray(value) ? path : `${prefix}${key}`, known),
  );

  // An entirely unknown object is named once.
  const isPartlyKnown = unknown.length === 0 || [...known.keys()].some((other) => other.startsWith(prefix));
  return isPartlyKnown ? unknown : describe();
}

function findBrokenLinks(links: unknown, variables: Variables): string[] {
  const list: LinkJson[] = Array.isArray(links) ? links.filter(Boolean) : [];
  // The address of a link that starts with a value is known only for that value.
  const checked = list.filter(
    ({ type, url }) => type !== "dashboards" && !LEADING_FIELD_MACRO.test(String(url)),
  );
  return checked
    .filter((link) => !resolveLink(link, variables))
    .map(({ url }) => `link: ${clip(String(url), MAX_VALUE_LENGTH)}`);
}

/** Takes a panel as it is stored, before the upgrade of old panel types. */
export function ignoredPanelOptions(panel: PanelJson, variables: Variables): string[] {
  const known = PANEL_OPTIONS.get(panel.type === "table-old" ? "table" : panel.type);
  // A panel of an unknown type shows nothing else than that.
  if (!known) return [];

  const { fieldConfig, targets, ...rest } = panel;
  const { defaults, overrides } = fieldConfig ?? {};
  const properties = (overrides ?? []).flatMap((override) => override.properties ?? []);
  const links = [
    panel.links,
    defaults?.links,
    ...properties.filter(({ id }) => id === "links").map(({ value }) => value),
  ];

  const names = [
    ...findUnknown({ ...rest, targets: targets?.filter(({ hide }) => !hide), field: defaults }, "", known),
    ...properties.flatMap(({ id, value }) => findUnknown(value, `field.${id}`, known)),
    ...findBrokenLinks(links.flat(), variables),
  ];
  return [...new Set(names.map((name) => name.replace(/^field\./, "")))];
}

/** Returns the ignored options of the dashboard itself, its variables, its rows and its annotations. */
export function ignoredDashboardOptions(dashboard: DashboardJson, variables: Variables): string[] {
  const findIn = (owner: string, json: object, known: AllowList): string[] =>
    findUnknown(json, "", known).map((name) => `${owner}, ${name}`);
  const annotations = (dashboard.annotations?.list ?? []).filter(({ enable, builtIn }) => enable && !builtIn);

  const names = [
    ...findUnknown(dashboard, "", DASHBOARD_OPTIONS),
    ...(dashboard.templating?.list ?? []).flatMap((json) =>
      findIn(`variable "${json.name}"`, json, VARIABLE_OPTIONS),
    ),
    ...toSections(dashboard).flatMap(({ row }) =>
      row ? findIn(`row "${row.title}"`, row, ROW_OPTIONS) : [],
    ),
    ...annotations.flatMap((json) =>
      json.expr
        ? findIn(`annotation "${json.name}"`, json, ANNOTATION_OPTIONS)
        : `annotation "${json.name}", which is not a PromQL or LogQL query`,
    ),
    ...findBrokenLinks(dashboard.links, variables),
  ];
  return [...new Set(names)];
}
