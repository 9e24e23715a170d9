// Walks 2 and 13: from the overview to the faulty deployment and a failing log line.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { assertAccessible, settle, walk } from "../support/browser";
import { poll, type TestServer } from "../support/server";

const MAX_TAB_STOPS = 100;
const FAILING_LINE = /no fee schedule/;

async function pressWithKeyboard(target: Locator): Promise<void> {
  await target.waitFor();
  for (let stop = 0; stop < MAX_TAB_STOPS; stop++) {
    await target.page().keyboard.press("Tab");
    if (await target.evaluate((element) => element === document.activeElement)) {
      return target.page().keyboard.press("Enter");
    }
  }
  assert.fail(`Tab does not reach ${target}`);
}

function alertLink(page: Page): Locator {
  return page.getByRole("link", { name: /FrontendErrorRatioHigh/ });
}

/** Waits for the analysis, checks that it blames the deployment, and returns the first cause. */
async function findDeploymentCause(page: Page): Promise<Locator> {
  const cause = page.getByRole("region", { name: "Likely causes" }).getByRole("listitem").first();
  await poll("the analysis", () => cause.isVisible());
  assert.equal(await cause.getByRole("heading").innerText(), "Deployment of payment 2.4.0");
  assert.match(
    await cause.innerText(),
    /Next step\s+Roll back .*\s+Path\s+frontend → .*payment\s+Affected\s+frontend/,
  );
  return cause;
}

/** Returns the link to the error lines of the faulty deployment. */
async function findErrorLogsLink(page: Page): Promise<Locator> {
  const cause = await findDeploymentCause(page);
  const changes = page.getByRole("region", { name: "Changes on the call path" }).getByRole("listitem");
  await changes.filter({ hasText: "payment 2.4.0" }).getByText("Bad", { exact: true }).waitFor();
  return cause.getByRole("listitem").filter({ hasText: "error lines" }).getByRole("link", { name: "Logs" });
}

async function waitForFailingLine(page: Page): Promise<void> {
  await page.waitForURL(/\/ui\/logs\?/);
  await page.getByRole("heading", { name: "Logs", level: 1 }).waitFor({ state: "attached" });
  await page.getByText(FAILING_LINE).first().waitFor();
}

export function investigateWalks({ url }: TestServer): void {
  test("two clicks lead from the overview to the faulty deployment and a failing log line", () =>
    walk(`${url}/ui/overview`, async (page) => {
      await alertLink(page).click();
      const logsLink = await findErrorLogsLink(page);
      await settle(page);
      await page.getByRole("button", { name: "Copy summary" }).click();
      const summary = await poll("the summary", () => page.evaluate(() => navigator.clipboard.readText()));
      assert.ok(summary.startsWith(`## [FrontendErrorRatioHigh](${url}/ui/investigate?`), summary);
      assert.match(summary, /\*\*Owner of frontend:\*\* storefront, \[runbook\]\(https:/);
      assert.match(summary, /1\. \*\*Deployment of payment 2\.4\.0\*\*: In a sample .* Next: roll back /);
      assert.match(summary, /\n {3}- .*\[query\]\(http:/);
      await logsLink.click();
      await waitForFailingLine(page);
    }));

  test("without a service, the whole system is analyzed", () =>
    walk(`${url}/ui/investigate`, async (page) => {
      await findDeploymentCause(page);
      await assertAccessible(page);
    }));

  test("the path from the overview works by keyboard, and each screen is accessible", () =>
    walk(`${url}/ui/overview`, async (page) => {
      await assertAccessible(page);
      await pressWithKeyboard(alertLink(page));
      const logsLink = await findErrorLogsLink(page);
      await assertAccessible(page);
      await pressWithKeyboard(logsLink);
      await waitForFailingLine(page);
      await assertAccessible(page);
    }));
}
