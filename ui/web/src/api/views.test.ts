// Tests of the links to saved views.

import assert from "node:assert/strict";
import { test } from "node:test";
import { toViewDefinition, viewHref } from "./views";

test("a view keeps repeated parameters and a relative range, but not the tenant", () => {
  const view = toViewDefinition("metrics", "?q=a&tenant=old&q=b&from=now-6h");
  assert.equal(view.query, "q=a&q=b&from=now-6h");
  assert.equal(viewHref(view, "shop"), "metrics?q=a&q=b&from=now-6h&tenant=shop");
});

test("a view cannot lead to another site or tenant", () => {
  for (const screen of ["javascript:alert(1)", "//example.com", "../api"]) {
    assert.equal(viewHref({ screen, query: "tenant=other" }, "shop"), "overview?tenant=shop");
  }
});
