// Reads and formats JSON without rounding 64-bit integers.

const STRING = /"[^"\\]*(?:\\.[^"\\]*)*"/.source;
/** A JavaScript number holds 15 decimal digits exactly. */
const STRING_OR_LONG_NUMBER = new RegExp(`${STRING}|-?\\d[\\d.]{15,}(?:[eE][+-]?\\d+)?`, "g");
const TOKEN = new RegExp(`${STRING}|\\{\\s*}|\\[\\s*]|[{}[\\],:]|\\s+`, "g");
const MAX_INDENT_DEPTH = 20;

/** Like `JSON.parse`, but returns a number as a string if a JavaScript number would change its digits. */
export function parseExactJson(text: string): unknown {
  return JSON.parse(
    text.replace(STRING_OR_LONG_NUMBER, (token) =>
      token.startsWith('"') || String(Number(token)) === token ? token : `"${token}"`,
    ),
  );
}

/** Indents a JSON object or array, changing only its white space. Returns any other text unchanged. */
export function indentJson(text: string): string {
  if (!/^\s*[{[]/.test(text)) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  function breakLine(depthChange: number): string {
    depth += depthChange;
    return `\n${"  ".repeat(Math.min(depth, MAX_INDENT_DEPTH))}`;
  }
  return text.replace(TOKEN, (token) => {
    if (token === "{" || token === "[") return token + breakLine(1);
    if (token === "}" || token === "]") return breakLine(-1) + token;
    if (token === ",") return token + breakLine(0);
    return token === ":" ? ": " : token.trim();
  });
}
