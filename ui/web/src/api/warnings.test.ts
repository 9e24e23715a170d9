// Tests how the warnings in the body and in the headers of a response are combined.

import assert from "node:assert/strict";
import { test } from "node:test";
import { collectWarnings, deduplicateWarnings, isIncompleteWarning } from "./warnings";

function check(headers: Record<string, string>, body: string[], expected: string[]): void {
  const entries = Object.entries(headers).map(([name, value]) => [`x-tricord-${name}`, value]);
  assert.deepEqual(collectWarnings(new Headers(Object.fromEntries(entries)), body), expected);
}

test("headers alone report missing clusters, shards and spans", () => {
  check({}, [], []);
  check({ "missing-clusters": "eu" }, [], ["Incomplete result: data from cluster eu is missing."]);
  check(
    { "missing-clusters": "eu,us", "missing-shards": "0-5", "behind-shards": "7", "missing-spans": "12" },
    [],
    [
      "Incomplete result: data from cluster eu is missing.",
      "Incomplete result: data from cluster us is missing.",
      "Incomplete result: shards 0-5 are unavailable.",
      "Shards 7 may be missing recent writes.",
      "The trace is too large, so 12 spans are omitted.",
    ],
  );
});

test("the server's reason replaces the text derived from a header", () => {
  const reason = "cold storage is unavailable for shard 3";
  check({ "missing-shards": "3" }, [`partial result: ${reason}`], [`Incomplete result: ${reason}`]);
  check(
    { "missing-clusters": "eu" },
    ["partial result: in cluster eu, shard 3 has no live replica"],
    ["Incomplete result: in cluster eu, shard 3 has no live replica"],
  );
});

test("a warning about something else does not hide a header", () => {
  check(
    { "missing-clusters": "eu,eu-2", "missing-shards": "1" },
    ["partial result: cluster eu-2 is unavailable", "eu is not a counter"],
    [
      "Incomplete result: data from cluster eu is missing.",
      "Incomplete result: shards 1 are unavailable.",
      "Incomplete result: cluster eu-2 is unavailable",
      "eu is not a counter",
    ],
  );
});

test("several responses report the same missing data once", () => {
  const headers = new Headers({ "X-Tricord-Missing-Clusters": "us", "X-Tricord-Missing-Shards": "1-2" });
  const reason = "shards 1-2 have no live replica; cluster us is unavailable";
  const responses = [[], [`partial result: ${reason}`], []].flatMap((body) => collectWarnings(headers, body));
  assert.deepEqual(deduplicateWarnings(responses), [`Incomplete result: ${reason}`]);
});

test("the warning header counts only if the body has no warnings", () => {
  check({ warning: "first" }, [], ["first"]);
  check({ warning: "first" }, ["first", "second"], ["first", "second"]);
});

test("a missing cluster makes a result incomplete, and a limit does not", () => {
  const headers = new Headers({ "X-Tricord-Missing-Clusters": "eu" });
  const warnings = collectWarnings(headers, ["results truncated due to limit"]);
  assert.deepEqual(warnings.map(isIncompleteWarning), [true, false]);
});
