// Writes CSV that is safe to open in a spreadsheet.

export type CsvCell = string | number | null | undefined;

/** Quotes text. An apostrophe keeps a spreadsheet from running the text as a formula. */
export function toCsvCell(cell: CsvCell): string {
  if (typeof cell === "string")
    return `"${/^(\s*[=+\-@]|[\t\r])/.test(cell) ? "'" : ""}${cell.replaceAll('"', '""')}"`;
  if (cell === null || cell === undefined) return "";

  // A spreadsheet would read `-Infinity` as a formula.
  return Number.isFinite(cell) ? String(cell) : toCsvCell(String(cell));
}

export function toCsv(rows: readonly (readonly CsvCell[])[]): string {
  return rows.map((row) => `${row.map(toCsvCell).join(",")}\n`).join("");
}
