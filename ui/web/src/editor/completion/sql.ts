// Suggests the tables, columns, functions and keywords of SQL.

import type { SqlResult } from "../../api/generated";
import { SCHEMA_REQUEST, toSqlTables } from "../../api/sql";
import { tokenize } from "../../query/tokens";
import { SQL_FUNCTIONS, SQL_KEYWORDS, SQL_TABLE_FUNCTIONS } from "../../query/vocabulary";
import { type Cursor, type Lookup, type Suggestion, suggestFunctions, toSuggestions } from "./cursor";

export async function suggest({ query, word, before }: Cursor, lookup: Lookup): Promise<Suggestion[]> {
  if (word && word.kind !== "name") return [];
  const tables = toSqlTables((await lookup<SqlResult>(SCHEMA_REQUEST))?.rows ?? []);
  const tableNames = tables.map(({ name }) => name);
  const previous = before.at(-1)?.text.toLowerCase();
  if (previous === "from" || previous === "join")
    return [...toSuggestions(tableNames, "table"), ...suggestFunctions(SQL_TABLE_FUNCTIONS)];

  const names = new Set(tokenize("sql", query).map(({ text }) => text.toLowerCase()));
  const usedTables = tables.filter(({ name }) => names.has(name.toLowerCase().replace(/^\w+\./, "")));
  const columnTypes = new Map(
    (usedTables.length > 0 ? usedTables : tables).flatMap(({ columns }) =>
      columns.map(({ name, type }) => [name, type] as const),
    ),
  );
  const columns = [...columnTypes].map(([label, detail]) => ({ label, detail }));
  if (previous === ".") {
    const prefix = `${before.at(-2)?.text.toLowerCase()}.`;
    const members = tableNames.flatMap((name) => (name.startsWith(prefix) ? name.slice(prefix.length) : []));
    return members.length > 0 ? toSuggestions(members, "table") : columns;
  }
  return [
    ...columns,
    ...toSuggestions(["$start", "$end"], "time range"),
    ...suggestFunctions(SQL_FUNCTIONS),
    ...toSuggestions(SQL_KEYWORDS, "keyword"),
  ];
}
