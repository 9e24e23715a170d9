// Recognizes trace IDs in text that the user has entered.

/** Returns the ID in text that can only be a trace ID: one of 64 or 128 bits, or a `traceparent` header. */
export function parseTraceId(text: string): string | undefined {
  return /^(?:00-)?([\da-f]{32}|[\da-f]{16})(?:-[\da-f]{16}-[\da-f]{2})?$/.exec(text.toLowerCase())?.[1];
}

/** Like `parseTraceId`, but also accepts an ID without its leading zeros, and always returns 32 digits. */
export function normalizeTraceId(text: string): string | undefined {
  const digits = parseTraceId(text.trim()) ?? text.trim().toLowerCase();
  return /^(?!0+$)[\da-f]{1,32}$/.test(digits) ? digits.padStart(32, "0") : undefined;
}
