// Walk 3: searches the demo's traces, and compares failed spans and a box on the heatmap with the other spans.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { assertAccessible, settle, walk } from "../support/browser";
import { poll, type TestServer } from "../support/server";

const PAYMENT_REQUESTS = '{ resource.service.name = "payment" && kind = server }';

function param(page: Page, name: string): string | null {
  return new URL(page.url()).searchParams.get(name);
}

async function assertCauseIsFirst(page: Page): Promise<void> {
  const findings = page.getByRole("list", { name: "Differences" }).getByRole("listitem");
  await findings.nth(1).waitFor();

  const texts = await findings.allInnerTexts();
  const firstTwo = texts.slice(0, 2).join("\n");
  assert.match(firstTwo, /span\.payment\.card_type=amex/);
  assert.match(firstTwo, /resource\.service\.version=2\.4\.0/);
  assert.doesNotMatch(texts.join("\n"), /kind=|instrumentation|service\.name=/);
}

async function findFaultyVersion(page: Page): Promise<void> {
  // Another service has more failed spans, and the callers of payment have as many.
  await page.getByRole("button", { name: "Compare errors" }).click();
  await assertCauseIsFirst(page);
  await page
    .getByRole("button", { name: "Compared operation" })
    .filter({ hasText: /^payment/ })
    .click();
  await page.getByRole("option", { name: "All operations" }).click();
  await page.getByRole("list", { name: "Differences" }).getByText("resource.service.name=").first().waitFor();
  await page.getByRole("button", { name: "Close" }).click();

  await page.getByRole("button", { name: /Service$/ }).click();
  await page.getByRole("option", { name: "payment" }).click();
  await page.getByRole("button", { name: "Compare errors" }).click();
  await assertCauseIsFirst(page);
  await assertAccessible(page);

  await page.getByRole("button", { name: "Include span.payment.card_type=amex" }).click();
  const query = '{ resource.service.name = "payment" && span.payment.card_type = "amex" }';
  assert.equal(param(page, "q"), query);
  await settle(page);
  await page.getByRole("table", { name: "Traces" }).getByRole("link").first().click();
  assert.match(page.url(), /\/ui\/trace\?id=[0-9a-f]{32}&span=[0-9a-f]{16}$/);

  const traceId = param(page, "id") ?? "";
  await page.goBack();
  await page.getByLabel("TraceQL query", { exact: true }).fill(traceId);
  await page.keyboard.press("Enter");
  await page.waitForURL(`**/ui/trace?id=${traceId}`);
}

async function dragBoxAndGoBack(page: Page): Promise<void> {
  await page.getByText("The newest 100").waitFor();
  await settle(page);
  const bounds = await page.getByLabel("Span duration heatmap").boundingBox();
  assert.ok(bounds);
  await page.mouse.move(bounds.x + bounds.width * 0.6, bounds.y + bounds.height * 0.25);
  await page.mouse.down();
  await page.mouse.move(bounds.x + bounds.width * 0.9, bounds.y + bounds.height * 0.6, { steps: 4 });
  await page.mouse.up();
  const compare = page.getByRole("complementary", { name: "Compare" });
  await compare.getByText(/duration > .*duration <= /).waitFor();
  await settle(page);

  const [startMs = 0, endMs = 0] = param(page, "box")?.split("_").map(Number) ?? [];
  const newest = page.getByRole("region", { name: "Selected traces" }).getByRole("cell").first();
  const newestMs = Date.parse(`${(await newest.innerText()).replace(" ", "T")}Z`);
  assert.ok(newestMs > startMs && newestMs <= endMs, `${newestMs} is not between ${startMs} and ${endMs}`);

  await page.goBack();
  await compare.waitFor({ state: "detached" });
  assert.equal(param(page, "box"), null);
  await page.getByRole("button", { name: "Load more" }).click();
  const table = page.getByRole("table", { name: "Traces" });
  await poll("more traces", async () => Number(await table.getAttribute("aria-rowcount")) > 101);
}

export function traceSearchWalks(server: TestServer): void {
  test("job: find what distinguishes bad requests", () => walk(`${server.url}/ui/traces`, findFaultyVersion));

  test("a box on the heatmap selects traces and opens Compare, and Back undoes it", () =>
    walk(`${server.url}/ui/traces?q=${encodeURIComponent(PAYMENT_REQUESTS)}`, dragBoxAndGoBack));
}
