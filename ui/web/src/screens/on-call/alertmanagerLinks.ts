// Converts links to Alertmanager's UI. The server redirects them to this screen, and the browser keeps the fragment.

import type { Params } from "../../state/url";
import { getOperator, parseMatchers } from "./matchers";

/** Returns the search text for a filter. The search has no operators, so it omits all but the equality matchers. */
function toSearchText(filter: string | undefined): string {
  return (parseMatchers(filter ?? "") ?? [])
    .filter((matcher) => getOperator(matcher) === "=" && matcher.value !== "")
    .map(({ name, value }) => `${name}=${value}`)
    .join(" ");
}

/** Returns the URL parameters for a fragment such as `#/silences/new?filter=…`, or undefined for any other. */
export function parseFragment(fragment: string): Params | undefined {
  const [, section, id, search] = /^#\/(alerts|silences)(?:\/([^/?]*))?[^?]*(\?.*)?$/s.exec(fragment) ?? [];
  if (!section) return undefined;
  const { filter, receiver, comment, tenant } = Object.fromEntries(new URLSearchParams(search));
  const scope = tenant ? { tenant } : {};
  if (section === "alerts") return { ...scope, tab: "groups", receiver, filter: toSearchText(filter) };
  if (id === "new") return { ...scope, tab: "silences", silence: filter || "{}", comment };
  return { ...scope, tab: "silences", filter: id || toSearchText(filter) };
}
