// Parses and formats label matchers in Alertmanager's syntax, which has fewer escape sequences than PromQL.

import type { Matcher } from "../../api/alertmanager";
import type { Labels } from "../../lib/format";

export const OPERATORS = ["=", "!=", "=~", "!~"] as const;
export type Operator = (typeof OPERATORS)[number];

const QUOTED = /"(?:[^"\\]|\\.)*"/.source;
const MATCHER = new RegExp(
  `\\s*(${QUOTED}|[^\\s"{}=!~,]+)\\s*(=~|!~|!=|=)(?:\\s*(${QUOTED})\\s*|([^",]*))(?:,|$)`,
  "gsy",
);

export function getOperator({ isRegex, isEqual = true }: Matcher): Operator {
  if (isRegex) return isEqual ? "=~" : "!~";
  return isEqual ? "=" : "!=";
}

export function createMatcher(name: string, operator: string, value: string): Matcher {
  return { name, value, isRegex: operator.endsWith("~"), isEqual: operator.startsWith("=") };
}

/** Returns matchers that select these labels, with `alertname` first. */
export function toMatchers(labels: Labels): Matcher[] {
  return Object.entries(labels)
    .map(([name, value]) => createMatcher(name, "=", value))
    .sort((a, b) => Number(b.name === "alertname") - Number(a.name === "alertname"));
}

function quote(text: string): string {
  return `"${text.replace(/["\\]/g, "\\$&").replaceAll("\n", "\\n")}"`;
}

/** Other backslashes are literal, so that `"a\.b"` is a regular expression that matches a dot. */
function unquote(text: string): string {
  if (!text.startsWith('"')) return text;
  return text.slice(1, -1).replace(/\\(["\\n])/g, (_, escaped) => (escaped === "n" ? "\n" : escaped));
}

export function formatMatcher(matcher: Matcher): string {
  const name = /^[a-zA-Z_]\w*$/.test(matcher.name) ? matcher.name : quote(matcher.name);
  return `${name}${getOperator(matcher)}${quote(matcher.value)}`;
}

export function formatMatchers(matchers: readonly Matcher[]): string {
  return `{${matchers.map(formatMatcher).join(", ")}}`;
}

/** Parses `{a="b", c=~d}`, in which the braces and quotes are optional. Returns undefined if any part is invalid. */
export function parseMatchers(text: string): Matcher[] | undefined {
  const list = text
    .trim()
    .replace(/^\{(.*)\}$/s, "$1")
    .trim();
  const matches = [...list.matchAll(MATCHER)];
  if (matches.map(([match]) => match).join("") !== list) return undefined;
  return matches.map(([, name = "", operator = "", quoted, bare = ""]) =>
    createMatcher(unquote(name), operator, unquote(quoted ?? bare.trim())),
  );
}
