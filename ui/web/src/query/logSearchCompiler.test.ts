// Tests of the syntax of log searches, and of their translation to LogQL.

import assert from "node:assert/strict";
import { test } from "node:test";
import { escapeRegex, quote } from "../lib/escape";
import { ALL_STREAMS, DROP_ERRORS } from "./logFilters";
import { addSearchFilter } from "./logSearch";
import { compileSearch, type FieldLocation, listFieldNames } from "./logSearchCompiler";

const FIELDS: FieldLocation[] = [
  { name: "service_name", source: "stream" },
  { name: "pod", source: "stream" },
  { name: "detected_level", source: "metadata" },
  { name: "user.id", source: "metadata" },
  { name: "offset", source: "metadata" },
  { name: "msg", source: "parsed", example: "card declined" },
  { name: "level", source: "parsed" },
  { name: "status", source: "parsed", example: "200" },
];
const LOCATIONS = new Map(FIELDS.map((field) => [field.name, field]));
const NUMBER = '"-?[0-9]*[.]?[0-9]+([eE][-+]?[0-9]+)?"';

function check(search: string, expected: string): void {
  const query = expected.startsWith("{") ? expected : `${ALL_STREAMS} ${expected}`;
  assert.equal(compileSearch(search, LOCATIONS).query, query);
}

function parsed(filter: string): string {
  return `| json | logfmt | ${filter} ${DROP_ERRORS}`;
}

test("words and phrases become line filters", () => {
  check("*", ALL_STREAMS);
  check("failed -timeout", '|~ "(?i)failed" !~ "(?i)timeout"');
  check("failed AND NOT timeout", '|~ "(?i)failed" !~ "(?i)timeout"');
  check('timeout OR "no route"', '|~ "(?i)timeout|no route"');
  check("db timeout OR refused", '|~ "(?i)db" |~ "(?i)timeout|refused"');
  check("-(a OR b) NOT(c)", '!~ "(?i)a" !~ "(?i)b" !~ "(?i)c"');
  check('"a OR \\"b*\\""', String.raw`|~ "(?i)a OR \"b\\*\""`);
  check("*time*out*", String.raw`|~ "(?i)time\\S*out"`);
});

test("the name of a level matches the level or the text, unless it is quoted", () => {
  check(
    "Warning disk",
    '|~ "(?i)disk" | regexp "(?i)(?P<search_text_1>Warning)" | detected_level="warn" or search_text_1!="" ' +
      "| drop search_text_1",
  );
  check("-debug", '!~ "(?i)debug" | detected_level!="debug"');
  check('"error" errors unknown', '|~ "(?i)error" |~ "(?i)errors" |~ "(?i)unknown"');
});

test("text that only looks like syntax is found", () => {
  const searches = [
    "https://shop.example/cart?id=1&a=b",
    "12:30:01 a-b - -1 --verbose ->",
    "Error: timeout or refused",
    "localhost:8080 Main.java:42 std::vector List<String> a!=b",
    String.raw`C:\Users\app main() f(x) "level":"error" a"b`,
    "failed (code 5",
    "done :)",
  ];
  for (const search of searches) {
    const filters = search.split(" ").map((word) => `|~ ${quote(`(?i)${escapeRegex(word)}`)}`);
    check(search, filters.join(" "));
  }
});

test("stream labels go into the selector", () => {
  check("timeout service_name:orders", '{service_name="orders"} |~ "(?i)timeout"');
  check("-pod:a.b", '{service_name=~".+", pod!="a.b"}');
  check("pod:(a OR b*)", '{pod=~"a|b.*"}');
  check('pod:a OR pod=~"(?i)b"', '{pod=~"a|(?:(?i)b)"}');
  check('{job="a, b"} pod!=c failed', '{job="a, b", pod!="c"} |~ "(?i)failed"');
});

test("line filters and metadata precede the parsers", () => {
  check('status:500 user.id:"a b" x', `|~ "(?i)x" | user_id="a b" ${parsed('status="500"')}`);
  check("-user.id:*", '| user_id!~".+"');
  check("offset:5", '| label_format offset_="{{.offset}}" | offset_="5"');
  check("level:(ERROR OR warning)", '| detected_level=~"error|SEVERE|warn"');
  check('level:"error"', parsed('level="error"'));
});

test("a comparison rejects values of other types", () => {
  for (const search of ["status>=500", "status:>=500", "status >= 500", "status>= 500", "status >=500"]) {
    check(search, parsed(`status=~${NUMBER} and status>=500`));
  }
  check("status >500", parsed(`status=~${NUMBER} and status>500`));
  check("-status>=500", parsed(`(status!~${NUMBER} or status<500)`));
  check("status:[500 TO *]", parsed(`status=~${NUMBER} and status>=500 | status=~".+"`));
});

test("alternatives can mix texts and fields", () => {
  check("pod:a AND user.id:1 OR pod:b", '| (pod="a" and user_id="1") or pod="b"');
  check(
    "pod:a OR -slow",
    '| regexp "(?i)(?P<search_text_1>slow)" | pod="a" or search_text_1="" | drop search_text_1',
  );
});

test("an invalid search says what is wrong", () => {
  const cases = [
    ["timeout OR", /term is missing/],
    ["(a OR b", /parenthesis is missing/],
    ["a OR b)", /no opening one/],
    ['"timed out', /quote is missing/],
    ["status>=high", /Cannot compare status with high/],
  ] as const;
  for (const [search, message] of cases) assert.throws(() => compileSearch(search, LOCATIONS), message);
});

test("a live tail expects a field that no line has yet", () => {
  const compile = (search: string): string => compileSearch(search, LOCATIONS, true).query;
  const stages = `${ALL_STREAMS} | json | logfmt | regexp "(?i)(?P<search_text_1>error_code:E42)"`;
  const cleanup = `${DROP_ERRORS} | drop search_text_1`;

  assert.equal(compile("error_code:E42"), `${stages} | error_code="E42" or search_text_1!="" ${cleanup}`);
  assert.equal(compile("-error_code:E42"), `${stages} | error_code!="E42" and search_text_1="" ${cleanup}`);
  for (const search of ["status:500", "List<String> a!=b"]) check(search, compile(search));
});

test("notes explain surprising terms", () => {
  const { notes } = compileSearch("stauts:500 -404 status>1s status>1", LOCATIONS);
  assert.match(notes.join("\n"), /^.*named stauts.*\n.*NOT 404\.\n.*not durations.*$/);
  assert.match(compileSearch("msg:card or x", LOCATIONS).notes.join(), /write msg:\*card\*.*write OR/);
  assert.deepEqual(listFieldNames('a:1 -(b>2 OR a:3) http://c "d:4" 5:6'), ["a", "b"]);
});

test("a selected value stays literal", () => {
  const value = 'a* OR "b\\" )';
  const search = addSearchFilter("x OR y", { name: "pod", value, isExcluded: true });
  check(search, `{service_name=~".+", pod!=${quote(value)}} |~ "(?i)x|y"`);
});
