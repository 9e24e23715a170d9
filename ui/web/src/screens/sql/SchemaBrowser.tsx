// The tables and columns that a query can read.

import { ChevronRight } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { SqlResult } from "../../api/generated";
import { SCHEMA_REQUEST, type SqlTable, toSqlTables } from "../../api/sql";
import { useApiOnce } from "../../api/useApi";
import { SearchInput } from "../../components/inputs";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { currentHref } from "../../state/url";
import { previewQuery } from "./examples";

export function SchemaBrowser(): ReactElement {
  const query = useApiOnce<SqlResult>(SCHEMA_REQUEST);
  const [search, setSearch] = useState("");
  return (
    <Panel title="Tables" isFlush className="sql-schema">
      <SearchInput label="Find a table or column" value={search} onChange={setSearch} />
      <QueryResult query={query}>
        {({ rows }) => <TableList tables={toSqlTables(rows)} search={search.trim().toLowerCase()} />}
      </QueryResult>
    </Panel>
  );
}

function TableList({ tables, search }: { tables: readonly SqlTable[]; search: string }): ReactElement {
  const isMatch = ({ name }: { name: string }): boolean => name.toLowerCase().includes(search);
  const matches = tables.filter((table) => isMatch(table) || table.columns.some(isMatch));
  return (
    <div className="sql-tables">
      {matches.map((table) => (
        <details key={table.name} open={search !== ""}>
          <summary className="row mono">
            <ChevronRight />
            <span className="truncate">{table.name}</span>
          </summary>
          <ul>
            {(isMatch(table) ? table.columns : table.columns.filter(isMatch)).map(({ name, type }) => (
              <li key={name} className="row">
                <span className="fill mono truncate" title={name}>
                  {name}
                </span>
                <span className="secondary">{type}</span>
              </li>
            ))}
            <li>
              <Link href={() => currentHref({ q: previewQuery(table) })}>Preview rows</Link>
            </li>
          </ul>
        </details>
      ))}
      {matches.length === 0 && <p className="secondary">No matching tables or columns</p>}
    </div>
  );
}
