// Reads and edits profile queries, which have the form `TYPE_ID{matchers}`. Either part may be missing.

import { quote } from "../lib/escape";
import { sourceText, splitTokens, type Token, tokenize, tokensInside, unquote } from "./tokens";

function split(query: string): [type: string, selector: string] {
  const index = query.includes("{") ? query.indexOf("{") : query.length;
  return [query.slice(0, index).trim(), query.slice(index).trim()];
}

function readMatchers(selector: string): Token[][] {
  return splitTokens(tokensInside(tokenize("pyroscope", selector), 0), ",");
}

function isServiceMatcher([name]: readonly Token[]): boolean {
  return name?.text === "service_name" || name?.text === '"service_name"';
}

export function readProfileType(query: string): string {
  return split(query)[0];
}

export function setProfileType(query: string, type: string): string {
  return type + split(query)[1];
}

/** Returns the service that an equality matcher selects, or an empty string. */
export function readProfileService(query: string): string {
  const [, , value] =
    readMatchers(split(query)[1]).find((matcher) => isServiceMatcher(matcher) && matcher[1]?.text === "=") ??
    [];
  return value?.kind === "string" ? unquote(value.text) : "";
}

/** Replaces the matchers of the service. An empty name selects all services. */
export function setProfileService(query: string, service: string): string {
  const [type, selector] = split(query);
  const others = readMatchers(selector)
    .filter((matcher) => !isServiceMatcher(matcher))
    .map((matcher) => sourceText(selector, matcher));
  return `${type}{${[...(service ? [`service_name=${quote(service)}`] : []), ...others].join(", ")}}`;
}
