// Recognizes trace IDs in text that the user has entered.

/** The formats that the server converts to hex IDs; see `shared/model/src/agent_ids.rs`. */
const NATIVE_ID_FORMATS = [
  // SkyWalking: a UUID, or PROCESS.THREAD.NUMBER.
  /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}(\.\d+\.\d+)?$/i,
  /^[\da-f]{32}\.\d+\.\d+$/i,
  // Pinpoint: AGENT^START_TIME^SEQUENCE.
  /^[\w.-]+\^\d+\^\d+$/,
  // CAT: DOMAIN-HEX_IP-HOUR-INDEX, with an optional process ID after the address.
  /^[\w.-]+-[\da-f]{8}(\.\d+)?-[1-9]\d{5}-\d+$/i,
];

/** Returns whether an ID is in an agent's own format. Such IDs are case-sensitive. */
export function isNativeTraceId(id: string): boolean {
  return NATIVE_ID_FORMATS.some((format) => format.test(id));
}

/**
 * Returns the ID in text that looks like a trace ID: one of 64 or 128 bits, a `traceparent` header, or an agent's
 * native ID. SkyWalking's log prefix `TID:` is ignored.
 */
export function parseTraceId(text: string): string | undefined {
  const id = text.replace(/^TID: */, "");
  if (isNativeTraceId(id)) return id;
  return /^(?:00-)?([\da-f]{32}|[\da-f]{16})(?:-[\da-f]{16}-[\da-f]{2})?$/.exec(id.toLowerCase())?.[1];
}

/** Like `parseTraceId`, but also accepts a hex ID without its leading zeros, and pads hex IDs to 32 digits. */
export function normalizeTraceId(text: string): string | undefined {
  const id = parseTraceId(text.trim()) ?? text.trim().toLowerCase();
  if (isNativeTraceId(id)) return id;
  return /^(?!0+$)[\da-f]{1,32}$/.test(id) ? id.padStart(32, "0") : undefined;
}
