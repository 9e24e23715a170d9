// Traces and attributes in OTLP JSON, as the Tempo API returns them. IDs are hex, and 64-bit integers are strings.

export interface OtlpValue {
  stringValue?: string;
  boolValue?: boolean;
  intValue?: string;
  doubleValue?: number | null;
  bytesValue?: string;
  arrayValue?: { values?: OtlpValue[] };
  kvlistValue?: { values?: OtlpAttribute[] };
}

export interface OtlpAttribute {
  key: string;
  value?: OtlpValue | null;
}

export interface OtlpEvent {
  name: string;
  timeUnixNano: string;
  attributes?: OtlpAttribute[];
}

export interface OtlpSpan {
  traceId: string;
  spanId: string;
  parentSpanId?: string;
  name: string;
  kind?: string;
  startTimeUnixNano: string;
  endTimeUnixNano: string;
  status?: { code?: string; message?: string };
  attributes?: OtlpAttribute[];
  events?: OtlpEvent[];
  links?: { traceId: string; spanId: string; attributes?: OtlpAttribute[] }[];
}

export interface OtlpTrace {
  batches: {
    resource: { attributes?: OtlpAttribute[] };
    scopeSpans: { scope?: { name?: string; version?: string }; spans: OtlpSpan[] }[];
  }[];
}

export const SPAN_KINDS = ["unspecified", "internal", "server", "client", "producer", "consumer"] as const;
const SPAN_STATUSES = ["unset", "ok", "error"] as const;

export function spanKind({ kind }: OtlpSpan): (typeof SPAN_KINDS)[number] {
  return SPAN_KINDS.find((name) => kind === `SPAN_KIND_${name.toUpperCase()}`) ?? "unspecified";
}

export function spanStatus({ status }: OtlpSpan): (typeof SPAN_STATUSES)[number] {
  return SPAN_STATUSES.find((name) => status?.code === `STATUS_CODE_${name.toUpperCase()}`) ?? "unset";
}

/** Returns a value that a TraceQL filter can compare exactly, or undefined. */
export function toScalar(value: OtlpAttribute["value"]): string | number | boolean | undefined {
  const integer = Number(value?.intValue);
  if (Number.isSafeInteger(integer)) return integer;
  return value?.stringValue ?? value?.boolValue ?? value?.doubleValue ?? undefined;
}

/** Formats a value. Strings get quotes only inside arrays and maps. */
export function formatOtlpValue(value: OtlpAttribute["value"], isNested = false): string {
  if (value?.arrayValue)
    return `[${(value.arrayValue.values ?? []).map((item) => formatOtlpValue(item, true)).join(", ")}]`;
  if (value?.kvlistValue) {
    const pairs = (value.kvlistValue.values ?? []).map(
      (pair) => `${pair.key}: ${formatOtlpValue(pair.value, true)}`,
    );
    return `{${pairs.join(", ")}}`;
  }
  if (isNested && value?.stringValue !== undefined) return JSON.stringify(value.stringValue);
  return String(value?.intValue ?? value?.bytesValue ?? toScalar(value) ?? "");
}

export function findAttribute(attributes: readonly OtlpAttribute[] | undefined, key: string): string {
  return formatOtlpValue(attributes?.find((attribute) => attribute.key === key)?.value);
}
