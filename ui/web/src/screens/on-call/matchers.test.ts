// Tests matchers, and the conversion of links to Alertmanager's UI.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parseFragment } from "./alertmanagerLinks";
import { formatMatchers, getOperator, parseMatchers, toMatchers } from "./matchers";

function check(text: string, expected: string[][] | undefined): void {
  const parsed = parseMatchers(text)?.map((matcher) => [matcher.name, getOperator(matcher), matcher.value]);
  assert.deepEqual(parsed, expected, text);
}

test("matchers are parsed with or without braces and quotes", () => {
  check('{a="1", b!="2",c=~"x|y" , d !~ "",}', [
    ["a", "=", "1"],
    ["b", "!=", "2"],
    ["c", "=~", "x|y"],
    ["d", "!~", ""],
  ]);
  check("job=node exporter, env=", [
    ["job", "=", "node exporter"],
    ["env", "=", ""],
  ]);
  check('{"service.name"="a, b}"}', [["service.name", "=", "a, b}"]]);
  check('host=~"a\\.b"', [["host", "=~", "a\\.b"]]);
  check("{ }", []);
});

test("a list with an invalid matcher is rejected, because the others would silence more alerts", () => {
  for (const text of ['a="1", b', 'a="1" b="2"', 'a="1', '{a="1"', '="1"', 'a="1",,b="2"'])
    check(text, undefined);
});

test("any label survives formatting and parsing", () => {
  const matchers = toMatchers({ path: 'C:\\new\t"x",y="z"\n}', "a b": "~1", empty: "", alertname: "Down" });
  assert.equal(matchers[0]?.name, "alertname");
  assert.deepEqual(parseMatchers(formatMatchers(matchers)), matchers);
});

test("links to Alertmanager's UI become URL parameters", () => {
  const convert = (fragment: string): unknown => JSON.parse(JSON.stringify(parseFragment(fragment) ?? null));
  assert.deepEqual(convert("#/silences/new?filter=%7Balertname%3D%22Disk+full%22%7D&comment=Planned"), {
    tab: "silences",
    silence: '{alertname="Disk full"}',
    comment: "Planned",
  });
  assert.deepEqual(convert("#/silences/new"), { tab: "silences", silence: "{}" });
  assert.deepEqual(convert("#/silences/4f2a/edit"), { tab: "silences", filter: "4f2a" });
  assert.deepEqual(convert('#/alerts?receiver=team%2Fdb&tenant=shop&filter={a="1",b!="2"}'), {
    tenant: "shop",
    tab: "groups",
    receiver: "team/db",
    filter: "a=1",
  });
  assert.equal(convert("#/status"), null);
  assert.equal(convert(""), null);
});
