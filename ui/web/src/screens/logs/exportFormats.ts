// The file formats of a download.

import { type LogRecord, toLogLevel } from "../../api/logs";
import { toCsvCell } from "../../lib/csv";

export interface ExportFormat {
  label: string;
  extension: string;
  header?: string;
  formatRecord(record: LogRecord): string;
}

export function toCsvRow({ timestamp, labels, metadata, parsed, line }: LogRecord): string {
  const fields = { ...labels, ...metadata, ...parsed };
  const cells = [timestamp, toLogLevel(fields.detected_level), fields.service_name ?? "", line];
  return [...cells, JSON.stringify(fields)].map(toCsvCell).join(",");
}

export const EXPORT_FORMATS: readonly ExportFormat[] = [
  {
    label: "Text",
    extension: "log",
    formatRecord: ({ timestamp, line }) => `${timestamp} ${line.trimEnd()}`,
  },
  { label: "JSON lines", extension: "jsonl", formatRecord: (record) => JSON.stringify(record) },
  { label: "CSV", extension: "csv", header: "timestamp,level,service,line,fields\n", formatRecord: toCsvRow },
];
