// Tests of the CSV export.

import assert from "node:assert/strict";
import { test } from "node:test";
import { toCsvRow } from "./exportFormats";

test("quotes cells and disables formulas", () => {
  for (const [line, cell] of [
    ['a,"b"\nc', '"a,""b""\nc"'],
    ["=1+1", `"'=1+1"`],
    [" @SUM(A1)", `"' @SUM(A1)"`],
    ["\tx", `"'\tx"`],
  ] as const) {
    assert.equal(toCsvRow({ timestamp: "t", labels: {}, line, cursor: "" }), `"t","unknown","",${cell},"{}"`);
  }
});
