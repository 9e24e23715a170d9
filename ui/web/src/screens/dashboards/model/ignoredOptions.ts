// Finds the options of a dashboard that the UI ignores, by comparing its JSON with the allow lists.

import { clip } from "../../../lib/format";
import type { Variables } from "./interpolate";
import {
  type AllowList,
  ANNOTATION_OPTIONS,
  DASHBOARD_OPTIONS,
  PANEL_OPTIONS,
  ROW_OPTIONS,
  TRANSFORMATION_OPTIONS,
  VARIABLE_OPTIONS,
} from "./knownOptions";
import { toSections } from "./layout";
import { isLegacyTable, upgradePanel } from "./legacy";
import { LEADING_FIELD_MACRO, resolveLink } from "./links";
import {
  annotationQuery,
  type DashboardJson,
  type LinkJson,
  type PanelJson,
  REDUCING_TYPES,
  type Transformation,
  withoutNulls,
  withPath,
} from "./schema";

const MAX_VALUE_LENGTH = 60;

/** An option that is off or empty has no effect, unless the list requires it to be on. */
function isAllowed(value: unknown, allowed: readonly string[] | undefined): boolean {
  if (value === undefined || value === null || value === "") return true;
  if (value === false) return allowed?.join() !== "true";
  return allowed?.length === 0 || !!allowed?.includes(String(value));
}

function hasEntryBelow(known: AllowList, prefix: string): boolean {
  return [...known.keys()].some((path) => path.startsWith(prefix));
}

/** Returns `path: value` for each option below `path` that the list does not allow. */
function findUnknown(value: unknown, path: string, known: AllowList): string[] {
  if (isAllowed(value, known.get(path))) return [];

  const describe = (): string[] => [`${path}: ${clip(JSON.stringify(value), MAX_VALUE_LENGTH)}`];
  if (typeof value !== "object" || value === null) return describe();

  const prefix = path && `${path}.`;
  // Angular's `$$hashKey` is not an option.
  const children = Object.entries(value).filter(([key]) => !key.startsWith("$$"));
  const hasWildcard = hasEntryBelow(known, `${prefix}*.`);
  const unknown = children.flatMap(([key, child]) => {
    const name = hasWildcard && !known.has(`${prefix}${key}`) ? "*" : key;
    return findUnknown(child, Array.isArray(value) ? path : `${prefix}${name}`, known);
  });

  // An entirely unknown object is named once.
  const isPartlyKnown = unknown.length === 0 || path === "" || hasEntryBelow(known, prefix);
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

function findInTransformation({ id, disabled, topic = "series", options }: Transformation): string[] {
  if (disabled) return [];

  const known = TRANSFORMATION_OPTIONS.get(id) ?? new Map();
  const names = topic === "series" ? findUnknown(options, "", known) : [`topic: "${topic}"`];
  return names.map((name) => `transformation "${id}", ${name}`);
}

/** Returns the options that the UI implements only in part. Takes an upgraded panel. */
function findPartlyIgnored({ type, options, fieldConfig }: PanelJson): string[] {
  const { custom, thresholds } = fieldConfig?.defaults ?? {};
  const { calcs = [], values: showsAllRows } = options?.reduceOptions ?? {};
  if (REDUCING_TYPES.includes(String(type)) && !showsAllRows)
    return calcs.slice(1).map((name) => `options.reduceOptions.calcs: "${name}"`);
  if (type !== "timeseries" || (custom?.thresholdsStyle?.mode ?? "off") === "off") return [];

  // The first step is the base color, and a chart draws the second one if it is absolute.
  const isPercentage = thresholds?.mode === "percentage";
  const undrawn = thresholds?.steps?.slice(isPercentage ? 1 : 2) ?? [];
  return undrawn.map(({ value }) => `threshold: ${value}${isPercentage ? "%" : ""}`);
}

/** Takes a panel as it is stored, before the upgrade of old panel types. */
export function ignoredPanelOptions(stored: PanelJson, variables: Variables): string[] {
  const panel = withoutNulls(stored);
  const known = PANEL_OPTIONS.get(isLegacyTable(panel) ? "table-old" : panel.type);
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
    ...properties.flatMap(({ id, value }) => findUnknown(withPath({}, `field.${id}`, value), "", known)),
    ...(panel.transformations ?? []).flatMap(findInTransformation),
    ...findPartlyIgnored(upgradePanel(panel)),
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
      annotationQuery(json).expr
        ? findIn(`annotation "${json.name}"`, json, ANNOTATION_OPTIONS)
        : `annotation "${json.name}", which is not a PromQL or LogQL query`,
    ),
    ...findBrokenLinks(dashboard.links, variables),
  ];
  return [...new Set(names)];
}
