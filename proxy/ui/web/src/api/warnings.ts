// Collects the warnings of a response. Depending on the API, they are in the body, in headers or in both.

const INCOMPLETE_PREFIX = "Incomplete result: ";
/** The warning of the APIs that are not federated. `LocalDataNotice` replaces it, once per screen. */
const LOCAL_ONLY_PREFIX = "this result covers only the local cluster";

/** Returns whether a warning reports missing or possibly stale data, which a later request may return. */
export function isIncompleteWarning(text: string): boolean {
  return text.startsWith(INCOMPLETE_PREFIX) || /shard/i.test(text);
}

/** Words one of the server's warnings like those that this module derives from headers. */
export function normalizeWarning(text: string): string {
  return text.replace(/^partial result: /, INCOMPLETE_PREFIX);
}

function describeMissingClusters(header: string, reports: readonly string[]): string | undefined {
  const words = new Set(reports.flatMap((text) => text.split(/[\s,;:"'`()]+/)));
  const names = header.split(/,\s*/).filter((name) => name && !words.has(name));
  if (names.length === 0) return undefined;
  // The header also lists clusters that have returned a part of their data.
  return `${INCOMPLETE_PREFIX}data from cluster${names.length > 1 ? "s" : ""} ${names.join(", ")} is missing.`;
}

/**
 * Returns the server's warnings, and a warning for the missing data that only a header reports. The server's text
 * takes precedence because it gives the reason, such as unreadable cold storage.
 */
export function collectWarnings(headers: Headers, bodyWarnings: readonly string[]): string[] {
  const read = (name: string): string => headers.get(`X-Tricord-${name}`) ?? "";
  const texts = (bodyWarnings.length > 0 ? bodyWarnings : [read("Warning")])
    .filter((text) => !text.startsWith(LOCAL_ONLY_PREFIX))
    .map(normalizeWarning);
  const reports = texts.filter(isIncompleteWarning);
  const readUnreported = (name: string, topic: RegExp): string =>
    reports.some((text) => topic.test(text)) ? "" : read(name);
  const missing = readUnreported("Missing-Shards", /shard/);
  const stale = readUnreported("Behind-Shards", /shard/);
  const spans = readUnreported("Missing-Spans", /spans/);
  return [
    describeMissingClusters(read("Missing-Clusters"), reports),
    missing && `${INCOMPLETE_PREFIX}shards ${missing} are unavailable.`,
    stale && `Shards ${stale} may be missing recent writes.`,
    spans && `The trace is too large, so ${spans} spans are omitted.`,
    ...texts,
  ].filter((text): text is string => Boolean(text));
}
