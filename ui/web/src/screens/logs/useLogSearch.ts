// Translates a search to LogQL, after finding out where the lines keep the fields that it names. Field detection
// inspects only the newest lines, so a query for one line with the field searches the whole time range instead.

import { useMemo } from "react";
import { type ApiResponse, fetchApi, type RequestOptions } from "../../api/client";
import { fetchLogPage, logsRequest, nanosParams } from "../../api/logExport";
import { type ApiQuery, useApi } from "../../api/useApi";
import { quote } from "../../lib/escape";
import { addLogFilter, toIdentifier } from "../../query/logFilters";
import {
  type CompiledSearch,
  compileSearch,
  type FieldLocation,
  type FieldLocations,
  listFieldNames,
  PARSER_STAGES,
} from "../../query/logSearchCompiler";
import { SearchError } from "../../query/logSearchParser";
import { useTimeRange } from "../../state/timeRange";
import type { Params } from "../../state/url";
import { LEVEL_FIELD, SERVICE_FIELD, streamSelector } from "./logQueries";

const SERVICE_LOCATION: FieldLocation = { name: SERVICE_FIELD, source: "stream" };
/** The fields that every line has. */
const KNOWN_LOCATIONS: FieldLocations = new Map([
  [SERVICE_FIELD, SERVICE_LOCATION],
  [LEVEL_FIELD, { name: LEVEL_FIELD, source: "metadata" }],
]);
/** The name that means the service, unless the lines have such a field. */
const SERVICE_ALIAS = "service";

interface LocatedFields {
  search: string;
  locations: FieldLocations;
}

export interface LogSearch {
  /** Undefined while the fields are being located, and if that has failed. */
  result: CompiledSearch | SearchError | undefined;
  lookup: ApiQuery<LocatedFields>;
}

function catchSearchError<T>(compute: () => T): T | SearchError {
  try {
    return compute();
  } catch (error) {
    if (error instanceof SearchError) return error;
    throw error;
  }
}

/** Returns the longest text that a line contains if a parser extracts `label` from it. */
function keyText(label: string): string {
  const parts = label.replace(/_extracted$/, "").split(/[^a-zA-Z0-9]/);
  return parts.reduce((longest, part) => (part.length > longest.length ? part : longest));
}

async function locateFields(
  search: string,
  names: readonly string[],
  params: Params,
  options: RequestOptions,
): Promise<ApiResponse<LocatedFields>> {
  const startMs = performance.now();
  const labels = await fetchApi<string[] | undefined>({ path: "/loki/api/v1/labels", params }, options);
  const warnings = [...labels.warnings];

  async function findValue(query: string, label: string): Promise<string | undefined> {
    const filtered = addLogFilter(query, { name: label, value: "", isExcluded: true, source: "metadata" });
    const page = await fetchLogPage(
      logsRequest(filtered, 1, { start: params.start, end: params.end }),
      options,
    );
    warnings.push(...page.warnings);

    const [record] = page.data.records;
    return record && ({ ...record.parsed, ...record.metadata, ...record.labels }[label] ?? "");
  }

  async function locate(typedName: string): Promise<FieldLocation | undefined> {
    const name = toIdentifier(typedName);
    if (name === SERVICE_FIELD) return SERVICE_LOCATION;

    // The selector can evaluate a stream label only if the streams without it do not have the field elsewhere.
    const isLabel = Array.isArray(labels.data) && labels.data.includes(name);
    const selector = String(params.query);
    const streams = isLabel
      ? addLogFilter(selector, { name, value: "", isExcluded: false, source: "stream" })
      : selector;

    const parsed = await findValue(`${streams} |= ${quote(keyText(name))} ${PARSER_STAGES}`, name);
    if (parsed !== undefined) return { name, source: "parsed", example: parsed };

    const metadata = await findValue(streams, name);
    if (metadata !== undefined) return { name, source: "metadata", example: metadata };

    if (isLabel) return { name, source: "stream" };
    return name === SERVICE_ALIAS ? SERVICE_LOCATION : undefined;
  }

  const locations = new Map(KNOWN_LOCATIONS);
  for (const [index, location] of (await Promise.all(names.map(locate))).entries()) {
    if (location) locations.set(names[index] ?? "", location);
  }
  return { data: { search, locations }, warnings, durationMs: performance.now() - startMs };
}

/** Returns the fields that must be located, and the selector of the streams that can match whatever their location. */
function planLookup(search: string): { names: string[]; selector: string } {
  return {
    names: listFieldNames(search).filter((name) => !KNOWN_LOCATIONS.has(name)),
    selector: streamSelector(compileSearch(search, KNOWN_LOCATIONS).query),
  };
}

/** Returns the LogQL of a search, unless its fields must be located first. Throws if the search is invalid. */
export function compileWithoutLookup(search: string): string | undefined {
  return planLookup(search).names.length === 0 ? compileSearch(search, KNOWN_LOCATIONS).query : undefined;
}

/** An empty search has no result. */
export function useLogSearch(search: string, isLive = false): LogSearch {
  const range = nanosParams(useTimeRange());
  const plan = useMemo(() => (search ? catchSearchError(() => planLookup(search)) : undefined), [search]);
  const needed = plan instanceof SearchError || !plan?.names.length ? undefined : plan;

  const lookup = useApi<LocatedFields>(
    needed && { path: "/loki/api/v1/labels", params: { query: needed.selector, ...range }, variant: search },
    ({ params = {} }, options) => locateFields(search, needed?.names ?? [], params, options),
  );

  // The response can belong to the previous search.
  const located = lookup.response?.data.search === search ? lookup.response.data.locations : undefined;
  const locations = needed ? located : KNOWN_LOCATIONS;
  const result = useMemo(
    () =>
      search && locations ? catchSearchError(() => compileSearch(search, locations, isLive)) : undefined,
    [search, locations, isLive],
  );
  return { result, lookup: located ? lookup : { ...lookup, response: undefined } };
}
