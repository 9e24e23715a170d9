// Tests of the edits that clicks make to a query.

import assert from "node:assert/strict";
import { test } from "node:test";
import { addLogFilter, addSpanCondition, addSpanFilter, isMetricQuery, type LogFilter } from "./filters";

function checkLogs(filter: Partial<LogFilter>, cases: [query: string, expected: string][]): void {
  const complete: LogFilter = { name: "a", value: "x", isExcluded: false, source: "stream", ...filter };
  for (const [query, expected] of cases) {
    assert.equal(addLogFilter(query, complete), expected);
    assert.equal(addLogFilter(expected, complete), expected, "a second click changes nothing");
  }
}

function checkSpans(condition: string, cases: [query: string, expected: string][]): void {
  for (const [query, expected] of cases) {
    assert.equal(addSpanCondition(query, condition), expected);
    assert.equal(addSpanCondition(expected, condition), expected, "a second click changes nothing");
  }
}

test("a stream filter enters every selector", () => {
  checkLogs({}, [
    ["", '{a="x"}'],
    ['|= "{"', '{a="x"} |= "{"'],
    ['{b="}|,"} |= `{c="d"}` # {e}', '{b="}|,", a="x"} |= `{c="d"}` # {e}'],
    ['{a != `x`, b="c"}', '{a="x", b="c"}'],
    ['{a="y"}', '{a="x"}'],
    ['rate({b="c"}[5m]) / rate({d="e"}[5m])', 'rate({b="c", a="x"}[5m]) / rate({d="e", a="x"}[5m])'],
  ]);
});

test("a selector keeps a matcher that rejects the empty value", () => {
  checkLogs({ isExcluded: true }, [
    ["", '{service_name=~".+", a!="x"}'],
    ['{a="x", b=~".*"}', '{service_name=~".+", a!="x", b=~".*"}'],
    ['{a="x", b=~"(?i)c"}', '{a!="x", b=~"(?i)c"}'],
    ['{a!="y", b!=""}', '{a!="y", b!="", a!="x"}'],
  ]);
  checkLogs({ value: "" }, [["{}", '{service_name=~".+", a=""}']]);
});

test("a field filter follows the pipeline and precedes the range", () => {
  checkLogs({ source: "metadata" }, [
    ["", '{service_name=~".+"} | a="x"'],
    ['{b="c"} |= "|" # note', '{b="c"} |= "|" | a="x" # note'],
    ['{b="c"} | a!="x" != "y"', '{b="c"} | a="x" != "y"'],
    ['{b="c"} | a!="x" or d="e"', '{b="c"} | a!="x" or d="e" | a="x"'],
    ['sum(rate({b="c"}[5m] offset 1h)) != 0', 'sum(rate({b="c"} | a="x"[5m] offset 1h)) != 0'],
    ['rate({b="c"}[5m] |= "d")', 'rate({b="c"}[5m] |= "d" | a="x")'],
    ['rate({b="c"} | unwrap d [5m])', 'rate({b="c"} | a="x" | unwrap d [5m])'],
  ]);
});

test("a parsed field gets its parser once", () => {
  checkLogs({ source: "parsed", parser: "json" }, [
    ["", '{service_name=~".+"} | json | a="x"'],
    ['{b="c"} | json |= "d"', '{b="c"} | json |= "d" | a="x"'],
    ['{b="c"} | json a="d.e"', '{b="c"} | json a="d.e" | a="x"'],
    ['{b="c"} | json d', '{b="c"} | json d | json | a="x"'],
    ['{b="c"} | line_format "{{.b}}"', '{b="c"} | json | line_format "{{.b}}" | a="x"'],
  ]);
});

test("hostile log fields stay inside their filter", () => {
  checkLogs({ name: '1a"} |', value: '"} |= `\\\n$&' }, [["", '{_1a____="\\"} |= `\\\\\\n$&"}']]);
  checkLogs({ name: "offset" }, [['{b="c"}', '{b="c"} | label_format offset_="{{.offset}}" | offset_="x"']]);
});

test("a span condition restricts the returned spans", () => {
  checkSpans(".a = 1", [
    ["", "{ .a = 1 }"],
    ["{ true }", "{ .a = 1 }"],
    ['{ name = "} || {" } // {', '{ name = "} || {" && .a = 1 } // {'],
    ["{ .a!=1 && .b }", "{ .a = 1 && .b }"],
    ["{ .b || .a != 1 }", "{ (.b || .a != 1) && .a = 1 }"],
    ["{ .b } >> { .c } | select(.d)", "{ .b } >> { .c && .a = 1 } | select(.d)"],
    ["{ .b } || { .c } with(x=true)", "{ .b } || { .c } | { .a = 1 } with(x=true)"],
    ["{ .b } &> { .c } | rate()", "{ .b } &> { .c } | { .a = 1 } | rate()"],
    ["{} | compare({ .b })", "{ .a = 1 } | compare({ .b })"],
    ["({ .b } | rate()) / ({} | rate())", "({ .b && .a = 1 } | rate()) / ({ .a = 1 } | rate())"],
  ]);
  checkSpans(".a || .b && .c", [["{ .d }", "{ .d && (.a || .b && .c) }"]]);
  checkSpans(".a > 1 && .a < 2", [["{ .a > 1 }", "{ .a > 1 && .a < 2 }"]]);
});

test("a span filter quotes its attribute and its value as needed", () => {
  const cases: [string, string | number | boolean, string][] = [
    ["span.http.route", '/"} \\', 'span.http.route = "/\\"} \\\\"'],
    ['span.a b"}', true, 'span."a b\\"}" = true'],
    ['resource."a b"', -1.5, 'resource."a b" = -1.5'],
    ["5xx", 1e19, '."5xx" = 1e+19'],
    ["status", "error", "status = error"],
    ["span:kind", "x }", 'span:kind = "x }"'],
    ["span.status", "error", 'span.status = "error"'],
    ["duration", "1.5s", "duration = 1.5s"],
  ];
  for (const [attribute, value, expected] of cases) {
    const included = addSpanFilter("{}", { attribute, value, isExcluded: false });
    const excluded = addSpanFilter(included, { attribute, value, isExcluded: true });
    assert.deepEqual([included, excluded], [`{ ${expected} }`, `{ !(${expected}) }`]);
    assert.equal(addSpanFilter(excluded, { attribute, value, isExcluded: false }), included);
  }
});

test("metric queries are distinguished from searches", () => {
  assert.ok(isMetricQuery("logql", '# note\n(sum(rate({a="b"}[1m])))'));
  assert.ok(isMetricQuery("traceql", "({} | rate()) * 2"));
  for (const query of ["", '({a="b"} |= "rate(")']) assert.ok(!isMetricQuery("logql", query));
  for (const query of ["", '{ name = "| rate()" } | count() > 1'])
    assert.ok(!isMetricQuery("traceql", query));
});
