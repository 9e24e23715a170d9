// Tests of reading and editing profile queries.

import assert from "node:assert/strict";
import { test } from "node:test";
import { readProfileService, readProfileType, setProfileService, setProfileType } from "./profileQuery";

test("either part of a query may be missing", () => {
  const check = (query: string, ...expected: string[]): void =>
    assert.deepEqual([readProfileType(query), readProfileService(query)], expected);
  check("", "", "");
  check("a:b:c::", "a:b:c::", "");
  check('{service_name="cart"}', "", "cart");
  check(" a:b:c:d:e { pod='{', service_name = `cart` }", "a:b:c:d:e", "cart");
  check('{service_name=~"cart"}', "", "");
  check('{pod="service_name=\\"cart\\""}', "", "");
  check("{service_name=", "", "");
});

test("edits keep the rest of the query", () => {
  assert.equal(setProfileType('a:b:c:d:e{pod="1"}', "f:g:h::"), 'f:g:h::{pod="1"}');
  assert.equal(setProfileService('t{pod=~"a,b", service_name!="x"}', "y"), 't{service_name="y", pod=~"a,b"}');
  assert.equal(setProfileService('t{service_name="x"}', ""), "t{}");
});

test("a service name cannot change the query", () => {
  const name = '"}, a="\\\n{<b>';
  const query = setProfileService("t", name);
  assert.deepEqual([readProfileType(query), readProfileService(query)], ["t", name]);
  assert.equal(setProfileService(query, "a"), 't{service_name="a"}');
});
