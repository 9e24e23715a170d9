// Collects the warnings of a response. Depending on the API, they are in the body, in headers or in both.

const INCOMPLETE_PREFIX = "Incomplete result: ";

/** Returns whether a warning reports missing or possibly stale data, which a later request may return. */
export function isIncompleteWarning(text: string): boolean {
  return text.startsWith(INCOMPLETE_PREFIX) || /shard/i.test(text);
}

/** Words one of the server's warnings like those that this module derives from headers. */
export function normalizeWarning(text: string): string {
  return text.replace(/^partial result: /, INCOMPLETE_PREFIX);
}

/**
 * The warnings that headers imply. `keyword` occurs in a server's warning about the same data. Without it, each name in
 * the header gets its own warning and is its keyword.
 */
const HEADER_WARNINGS = [
  // This header also lists the clusters that have returned a part of their data.
  { header: "Missing-Clusters", before: `${INCOMPLETE_PREFIX}data from cluster `, after: " is missing." },
  {
    header: "Missing-Shards",
    before: `${INCOMPLETE_PREFIX}shards `,
    after: " are unavailable.",
    keyword: "shard",
  },
  { header: "Behind-Shards", before: "Shards ", after: " may be missing recent writes.", keyword: "shard" },
  {
    header: "Missing-Spans",
    before: "The trace is too large, so ",
    after: " spans are omitted.",
    keyword: "spans",
  },
];

/** Returns the word that identifies the subject of a warning from a header, or undefined for a server's warning. */
function findKeyword(text: string): string | undefined {
  const source = HEADER_WARNINGS.find(({ before, after }) => text.startsWith(before) && text.endsWith(after));
  return source && (source.keyword ?? text.slice(source.before.length, -source.after.length));
}

/**
 * Removes repeated warnings, and the warnings from headers whose subject the server describes itself. Only the server's
 * text gives the reason, such as unreadable cold storage.
 */
export function deduplicateWarnings(warnings: readonly string[]): string[] {
  const reports = warnings.filter((text) => isIncompleteWarning(text) && findKeyword(text) === undefined);
  const words = new Set<string | undefined>(reports.flatMap((text) => text.split(/[\s,;:]+/)));
  if (words.has("shards")) words.add("shard");
  return [...new Set(warnings)].filter((text) => !words.has(findKeyword(text)));
}

/** Returns the server's warnings, and those about missing data that only a header reports. */
export function collectWarnings(headers: Headers, bodyWarnings: readonly string[]): string[] {
  const read = (name: string): string => headers.get(`X-Tricord-${name}`) ?? "";
  const implied = HEADER_WARNINGS.flatMap(({ header, before, after, keyword }) => {
    const values = keyword ? [read(header)] : read(header).split(",");
    return values.filter(Boolean).map((value) => before + value + after);
  });
  const reported = bodyWarnings.length > 0 ? bodyWarnings : [read("Warning")];
  const texts = reported.filter(Boolean).map(normalizeWarning);
  return deduplicateWarnings([...implied, ...texts]);
}
