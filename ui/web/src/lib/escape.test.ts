// Tests of the escaping of untrusted text.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { escapeRegex, quote, quoteLabelName, quoteMetricName, quoteShell, toHttpUrl } from "./escape";

const SPECIAL_TEXT = "a'b\"c\\d $HOME (x|y)* [z]{1}.^+?\n";

test("string literals contain only escape sequences that the server accepts", () => {
  assert.equal(quote('"\\\n\u0001é😀'), '"\\"\\\\\\n\\u0001é😀"');
  assert.equal(quote("a\ud83d"), '"a\ufffd"');
});

test("names are quoted only if they need it", () => {
  assert.deepEqual(["a_1", "a.b", "1a"].map(quoteLabelName), ["a_1", '"a.b"', '"1a"']);
  assert.deepEqual(["job:up", "a.b"].map(quoteMetricName), ["job:up", '{"a.b"}']);
});

test("an escaped regular expression matches only its text", () => {
  assert.match(SPECIAL_TEXT, new RegExp(`^${escapeRegex(SPECIAL_TEXT)}$`));
  assert.doesNotMatch("axb", new RegExp(escapeRegex("a.b")));
});

test("a shell reads a quoted argument unchanged", () => {
  assert.equal(String(execFileSync("sh", ["-c", `printf %s ${quoteShell(SPECIAL_TEXT)}`])), SPECIAL_TEXT);
});

test("only absolute HTTP URLs become links", () => {
  assert.equal(toHttpUrl("HTTPS://example.com/a?b"), "HTTPS://example.com/a?b");
  for (const text of [
    "javascript:alert(1)//http://a",
    " http://a",
    "//a",
    "http:///a",
    "http://a\nb",
    "data:,a",
  ]) {
    assert.equal(toHttpUrl(text), undefined, text);
  }
});
