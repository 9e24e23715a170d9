// Tests of how searches differ from LogQL, and of links that predate the search syntax.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ALL_STREAMS } from "./logFilters";
import { isPlainSearch, toLogQuery } from "./logSearch";

test("the words and phrases of `q` become literal line filters", () => {
  const check = (text: string, filters: string): void =>
    assert.equal(toLogQuery(text), ALL_STREAMS + filters);
  check(" ", "");
  check("a:b -c OR", ' |~ "(?i)a:b" |~ "(?i)-c" |~ "(?i)OR"');
  check("500", ' |~ "(?i)500"');
  check('rate "timed out"', ' |~ "(?i)rate" |~ "(?i)timed out"');
  check('/users/{id} a"b', String.raw` |~ "(?i)/users/\\{id\\}" |~ "(?i)a\"b"`);
});

test("LogQL stays unchanged, even if it is invalid", () => {
  for (const query of ['{a="b"} |= "c"', "{a", '|= "a"', 'sum(rate({a!=""}[1m]))', "vector(1)"]) {
    assert.equal(toLogQuery(query), query);
    assert.ok(!isPlainSearch(query), query);
  }
});

test("a search can contain braces, and can follow a selector", () => {
  const searches = ['msg:"{a=1}"', '{"id":7}', '{a="b", c!="d"} -error'];
  const queries = ['{a="b"} ', '{a="b"}  != "c"', '{a="b"} # note'];
  assert.deepEqual([...searches, ...queries].filter(isPlainSearch), searches);
});
