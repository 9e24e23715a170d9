// Tests of the search for plain words.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ALL_STREAMS } from "./logFilters";
import { toLogQuery } from "./logSearch";

test("words and phrases become literal line filters", () => {
  const check = (text: string, filters: string): void =>
    assert.equal(toLogQuery(text), ALL_STREAMS + filters);
  check(" ", "");
  check("500", ' |~ "(?i)500"');
  check('rate "timed out"', ' |~ "(?i)rate" |~ "(?i)timed out"');
  check('/users/{id} a"b', String.raw` |~ "(?i)/users/\\{id\\}" |~ "(?i)a\"b"`);
});

test("LogQL stays unchanged, even if it is invalid", () => {
  for (const query of ['{a="b"} |= "c"', "{a", '|= "a"', 'sum(rate({a!=""}[1m]))', "vector(1)"]) {
    assert.equal(toLogQuery(query), query);
  }
});
