// JSON without rounding. JavaScript's numbers cannot hold every 64-bit integer.

/** Like `JSON.parse`, but an integer that a number cannot hold becomes a BigInt. */
export function parseExact(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const isRounded = (value, source) => typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source);
  return JSON.parse(text, (_key, value, context) => (isRounded(value, context?.source) ? BigInt(context.source) : value));
}

/** The inverse of `parseExact`. */
export const stringifyExact = (data, indent) => JSON.stringify(data, (_key, value) => (typeof value === "bigint" ? JSON.rawJSON(String(value)) : value), indent);

/** Deeper levels are not indented further, so that the result stays proportional to the input. */
const DEPTH_MAX = 16;

/** Indents valid JSON. Only the whitespace between its tokens changes. */
export function indented(text) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") { depth += 1; return token + line(); }
    if (token === "}" || token === "]") { depth -= 1; return line() + token; }
    if (token === ",") return `,${line()}`;
    return token === ":" ? ": " : token.trim();
  });
}
