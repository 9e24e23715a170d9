// Makes untrusted text safe for use in queries, shell commands and links.

/** Returns a string literal for PromQL, LogQL and TraceQL. JSON's escape sequences are valid in all three. */
export function quote(text: string): string {
  // The server rejects the escape sequence of an unpaired surrogate.
  return JSON.stringify(text.replace(/\p{Surrogate}/gu, "\ufffd"));
}

/** Returns a regular expression that matches `text` literally. */
export function escapeRegex(text: string): string {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
}

/** Returns a PromQL label name, which needs quotes if it has other characters than the legacy ones. */
export function quoteLabelName(name: string): string {
  return /^[a-zA-Z_]\w*$/.test(name) ? name : quote(name);
}

/** Returns a PromQL selector for a metric, which needs braces and quotes if its name is not a legacy one. */
export function quoteMetricName(name: string): string {
  return /^[a-zA-Z_:][\w:]*$/.test(name) ? name : `{${quote(name)}}`;
}

export function quoteShell(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`;
}

/** Returns `text` if it is an absolute HTTP(S) URL. Other schemes, such as `javascript:`, must not become links. */
export function toHttpUrl(text: string): string | undefined {
  return /^https?:\/\/[^\s/]\S*$/i.test(text) ? text : undefined;
}
