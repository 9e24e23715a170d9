// Log records, and the level, service, message and trace ID that their labels and text contain.

import { clip, type Labels } from "../lib/format";
import { isNativeTraceId } from "../lib/traceId";

/** Longer lines are shown as text, because parsing many of them would block scrolling. */
const MAX_PARSED_LENGTH = 100_000;
const MAX_LINE_FIELDS = 200;
const MAX_MESSAGE_LENGTH = 2000;
const MESSAGE_FIELDS = ["message", "msg", "Message", "body", "log", "event"];
/** Fields of a line that repeat the time, the level, the service or the trace of its record. */
const REDUNDANT_FIELD = /^_?(ts?|time|timestamp|level|lvl|severity|service(_name)?|(trace|span)_?id)$/i;
const LOGFMT_PAIR = /(?:^|\s)([\w.@/-]+)=("(?:[^"\\]|\\.)*"|\S*)/g;
/** The names under which the log patterns of SkyWalking and Pinpoint print a trace ID. */
const AGENT_TRACE_ID = /\b(?:TID|PtxId|TxId)"? ?[=:] ?"?(?:TID: ?)?([\w.^-]*\w)/;
// biome-ignore lint/suspicious/noControlCharactersInRegex: ANSI color codes start with the escape character.
const ANSI_COLOR = /\u001b\[[\d;]*m/g;

/** The levels from the most to the least severe. */
export const LOG_LEVELS = ["fatal", "error", "warn", "info", "debug", "trace", "unknown"] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

/** A line of the export and tail APIs. */
export interface LogRecord {
  /** RFC 3339 in UTC with nine fractional digits, so timestamps can be compared as strings. */
  timestamp: string;
  labels: Labels;
  metadata?: Labels;
  /** The labels that the query extracted. */
  parsed?: Labels;
  line: string;
  /** Identifies the line and its position in the order of all lines. */
  cursor: string;
}

export type LineParser = "json" | "logfmt";

export interface LogField {
  /** The name in LogQL. */
  name: string;
  value: string;
  source: "stream" | "metadata" | "parsed";
  /** The parser stage that a query needs to filter by the field. */
  parser?: LineParser;
}

export interface LogSummary {
  timeMs: number;
  level: LogLevel;
  service: string;
  /** The message field of a JSON or logfmt line, or else the line. It has at most 2,000 characters. */
  message: string;
  /** The other fields of a JSON or logfmt line as `name=value` pairs, within the same 2,000 characters. */
  details: string;
  /** A hex ID, or an agent's native ID. */
  traceId: string | undefined;
  spanId: string | undefined;
  fields: ReadonlyMap<string, LogField>;
}

/** Converts a value of `detected_level`. */
export function toLogLevel(text: string | undefined): LogLevel {
  if (text === "critical") return "fatal";
  if (text === "notice") return "info";
  // Records that release 0.3.0 stored can have this name of `java.util.logging`.
  if (text === "SEVERE") return "error";
  return LOG_LEVELS.find((level) => level === text) ?? "unknown";
}

/** Parses JSON. Numbers keep their text where the browser provides it, because 64-bit IDs would be rounded. */
function parseJson(text: string): unknown {
  try {
    return JSON.parse(text, (_key, value, context?: { source?: string }) =>
      typeof value === "number" ? (context?.source ?? value) : value,
    );
  } catch {
    return undefined;
  }
}

/** Flattens an object as the `json` stage does, which skips arrays and nulls. */
function flatten(value: unknown, path: string): [string, string][] {
  if (value === undefined || value === null || Array.isArray(value)) return [];
  if (typeof value !== "object") return [[path, String(value)]];
  return Object.entries(value).flatMap(([key, member]) => flatten(member, path ? `${path}_${key}` : key));
}

function parseLine(line: string): { parser?: LineParser; pairs: [string, string][]; hasFreeText?: boolean } {
  if (line.length > MAX_PARSED_LENGTH) return { pairs: [] };
  if (line.startsWith("{")) return { parser: "json", pairs: flatten(parseJson(line), "") };
  const pairs = [...line.matchAll(LOGFMT_PAIR)].map(([, key = "", value = ""]): [string, string] => [
    key,
    String((value.startsWith('"') ? parseJson(value) : undefined) ?? value),
  ]);
  return { parser: "logfmt", pairs, hasFreeText: line.replace(LOGFMT_PAIR, "").trim() !== "" };
}

function toLabelName(key: string): string {
  return key.replace(/\W/gu, "_").replace(/^\d/, "_$&");
}

function findId(kind: "trace" | "span", fields: Map<string, LogField>, text: string): string | undefined {
  const field = [`${kind}_id`, `${kind}Id`, `${kind}ID`, `${kind}id`].find((name) => fields.has(name));
  if (field) return fields.get(field)?.value;
  return new RegExp(`${kind}[_.]?id"?[=:] ?"?([\\w.^-]*\\w)`, "i").exec(text)?.[1];
}

function toHexId(text = ""): string | undefined {
  return /^(?!0+\b)([\da-f]{16}){1,2}\b/i.exec(text)?.[0].toLowerCase();
}

function toTraceId(text = ""): string | undefined {
  return isNativeTraceId(text) ? text : toHexId(text);
}

function createSummary(record: LogRecord): LogSummary {
  const fields = new Map<string, LogField>();
  const sources = [
    ["stream", record.labels],
    ["metadata", record.metadata],
    ["parsed", record.parsed],
  ] as const;
  for (const [source, labels = {}] of sources) {
    for (const [name, value] of Object.entries(labels)) fields.set(name, { name, value, source });
  }
  const { parser, pairs: allPairs, hasFreeText } = parseLine(record.line);
  const pairs = allPairs.slice(0, MAX_LINE_FIELDS).map(([key, value]) => [toLabelName(key), value] as const);
  for (const [label, value] of pairs) {
    if (fields.get(label)?.value === value) continue;
    const isTaken = Object.hasOwn(record.labels, label) || Object.hasOwn(record.metadata ?? {}, label);
    const name = isTaken ? `${label}_extracted` : label;
    if (!fields.has(name)) fields.set(name, { name, value, source: "parsed", parser });
  }
  // Showing only the pairs of a line with free text would lose that text.
  const shown = hasFreeText ? [] : pairs;
  const messagePair = MESSAGE_FIELDS.map((field) => shown.find(([name]) => name === field)).find(Boolean);
  const rest = shown
    .filter((pair) => pair !== messagePair && !REDUNDANT_FIELD.test(pair[0]))
    .map(([name, value]) => `${name}=${/\s/.test(value) ? `"${value}"` : value}`)
    .join(" ");
  const text = messagePair?.[1] ?? (rest || record.line);
  const message = clip(text, MAX_MESSAGE_LENGTH).replace(ANSI_COLOR, "").trimEnd();
  const lineStart = record.line.slice(0, MAX_MESSAGE_LENGTH);
  return {
    timeMs: Date.parse(record.timestamp),
    level: toLogLevel(fields.get("detected_level")?.value),
    service: fields.get("service_name")?.value ?? "",
    message,
    details: messagePair ? clip(rest, Math.max(0, MAX_MESSAGE_LENGTH - message.length)) : "",
    traceId: toTraceId(findId("trace", fields, lineStart)) ?? toTraceId(AGENT_TRACE_ID.exec(lineStart)?.[1]),
    spanId: toHexId(findId("span", fields, lineStart)),
    fields,
  };
}

/** Separates the message of a log pattern. A wildcard in place of a JSON number is quoted, so that the JSON is valid. */
export function summarizePattern(pattern: string): Pick<LogSummary, "message" | "details"> {
  const line = pattern.startsWith("{") ? pattern.replace(/(?<=": ?)(<_>\.?)+(?=[,}])/g, '"$&"') : pattern;
  const { pairs, hasFreeText } = parseLine(line);
  const messagePair = MESSAGE_FIELDS.map((field) => pairs.find(([name]) => name === field)).find(Boolean);
  if (!messagePair || hasFreeText) return { message: pattern, details: "" };

  // All other fields remain, because two patterns can differ in any of them.
  const others = pairs.filter((pair) => pair !== messagePair);
  return { message: messagePair[1], details: others.map((pair) => pair.join("=")).join(" ") };
}

const summaries = new WeakMap<LogRecord, LogSummary>();

/** Interprets a record. The result is cached, so call this when a record is displayed, not when it is loaded. */
export function summarizeLog(record: LogRecord): LogSummary {
  const summary = summaries.get(record) ?? createSummary(record);
  summaries.set(record, summary);
  return summary;
}
