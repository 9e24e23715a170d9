// Resolves the links of dashboards, panels and values. Their URLs are untrusted, so a link leads either to an HTTP(S)
// address or to a screen of the UI.

import { toHttpUrl } from "../../../lib/escape";
import type { Params } from "../../../state/url";
import { interpolate, interpolateValues, LEADING_REFERENCE, type Variables } from "./interpolate";
import type { LinkJson } from "./schema";

/** Grafana's path of a dashboard, with an optional slug. */
const DASHBOARD_PATH = /^(?:\.?\/)?(?:grafana\/)?d\/([^/?#]+)[^?#]*(?:\?([^#]*))?/;
export const LEADING_FIELD_MACRO = /^\$\{__(value|field|data|series)\b/;
/** A link must not choose the tenant or open the editor. */
const VIEW_PARAM = /^(from|to|var-.+)$/;

export type LinkTarget = { url: string } | { screen: "dashboard" | "dashboards"; params: Params };

export type ResolvedLink = LinkTarget & { title: string };

/** Returns the query string that selects the current values of all variables. */
function variablesQuery(variables: Variables): string {
  const names = [...variables].filter(
    ([, { json }]) => json.type !== "constant" && json.type !== "datasource",
  );
  return names.map(([name]) => interpolateValues(`\${${name}:queryparam}`, variables)).join("&");
}

function dashboardTarget(uid: string, query = ""): LinkTarget {
  const search = new URLSearchParams(query);
  const names = [...search.keys()].filter((name) => VIEW_PARAM.test(name));
  const params = Object.fromEntries(names.map((name) => [name, search.getAll(name)]));
  return { screen: "dashboard", params: { ...params, uid } };
}

/** Encodes the values in a URL, except one at its start, which holds the address itself. */
function interpolateUrl({ url = "", keepTime, includeVars }: LinkJson, variables: Variables): string {
  const parameters = [keepTime && "$__url_time_range", includeVars && "$__all_variables"].filter(Boolean);
  const [address = "", ...fragment] = String(url)
    .trim()
    .split(/#(?![^{}]*\})/);
  const extended =
    parameters.length > 0 ? `${address}${address.includes("?") ? "&" : "?"}${parameters.join("&")}` : address;
  const template = [extended, ...fragment]
    .join("#")
    .replace(/\$\{?__url_time_range\}?/g, "from=$$__from&to=$$__to")
    .replace(/\$\{?__all_variables\}?/g, () => variablesQuery(variables));

  const start = LEADING_REFERENCE.exec(template)?.[0] ?? "";
  return (
    interpolateValues(start, variables, "raw") +
    interpolateValues(template.slice(start.length), variables, "link")
  );
}

/** Returns undefined if the link has an unsafe scheme, or leads to a page that only Grafana has. */
export function resolveLink(link: LinkJson, variables: Variables): ResolvedLink | undefined {
  const title = interpolate(link.title, variables);
  // Old panels name a dashboard by its title.
  if (!link.url && link.dashboard) return { title, screen: "dashboards", params: { q: link.dashboard } };

  const url = interpolateUrl(link, variables);
  if (toHttpUrl(url)) return { title: title || url, url };

  const ownUid = variables.get("__dashboard.uid")?.selected[0]?.value;
  const [, uid, query] = DASHBOARD_PATH.exec(url.startsWith("?") ? `d/${ownUid}${url}` : url) ?? [];
  return uid ? { title: title || "Dashboard", ...dashboardTarget(uid, query) } : undefined;
}

export function resolveLinks(links: readonly LinkJson[] | undefined, variables: Variables): ResolvedLink[] {
  return (Array.isArray(links) ? links : []).flatMap((link) => (link && resolveLink(link, variables)) ?? []);
}
