// The SQL API, and the schema of its tables.

import type { TimeRange } from "../lib/time";
import { tokenize } from "../query/tokens";
import type { Params } from "../state/url";
import type { ApiRequest } from "./client";
import type { SqlColumn, SqlResult } from "./generated";

export const SQL_PATH = "/api/v1/sql";

export interface SqlTable {
  /** The name as written in a query, such as `spans` or `tables.owners`. */
  name: string;
  /** The names are also written as in a query. */
  columns: SqlColumn[];
}

export const SCHEMA_REQUEST: ApiRequest = {
  path: SQL_PATH,
  params: {
    query:
      "SELECT table_schema, table_name, column_name, data_type FROM information_schema.columns " +
      "WHERE table_schema <> 'information_schema' ORDER BY table_schema, table_name, ordinal_position",
  },
};

/** The names that the API has for the Arrow types in `information_schema`. */
const TYPE_NAMES: readonly [RegExp, string][] = [
  [/^(Large)?Utf8/, "text"],
  [/^U?Int\d/, "integer"],
  [/^Float/, "float"],
];

/** Returns which of the parameters `$start` and `$end` a query uses. */
export function findRangeParameters(query: string): ("start" | "end")[] {
  const tokens = tokenize("sql", query);
  return (["start", "end"] as const).filter((name) => tokens.some(({ text }) => text === `$${name}`));
}

/** Binds only the parameters that the query uses, so that other queries do not run again when the range changes. */
export function sqlRequest(query: string, range: TimeRange, params?: Params): ApiRequest {
  const bounds = findRangeParameters(query).map((name) => [
    `param_${name}`,
    new Date(range[`${name}Ms`]).toISOString(),
  ]);
  return { path: SQL_PATH, isForm: true, params: { query, ...Object.fromEntries(bounds), ...params } };
}

export function isNumericColumn({ type }: SqlColumn): boolean {
  return type === "integer" || type === "float" || type === "decimal";
}

function quoteIdentifier(name: unknown): string {
  const text = String(name);
  return /^[a-z_][a-z\d_]*$/.test(text) ? text : `"${text.replaceAll('"', '""')}"`;
}

/** Converts the response to `SCHEMA_REQUEST`. */
export function toSqlTables(rows: SqlResult["rows"]): SqlTable[] {
  const tables = new Map<string, SqlTable>();
  for (const [schema, tableName, column, dataType] of rows) {
    const name = (schema === "public" ? [tableName] : [schema, tableName]).map(quoteIdentifier).join(".");
    const table = tables.get(name) ?? { name, columns: [] };
    const arrowType = String(dataType);
    const type =
      TYPE_NAMES.find(([pattern]) => pattern.test(arrowType))?.[1] ??
      arrowType.replace(/\(.*/s, "").toLowerCase();
    table.columns.push({ name: quoteIdentifier(column), type });
    tables.set(name, table);
  }
  return [...tables.values()];
}
