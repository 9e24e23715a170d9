// Walk 7: the live tail at 1,000 lines per second, with a token and across a restart.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { formatCount } from "../src/lib/format";
import { msToNanos } from "../src/lib/time";
import { closeBrowser, walk } from "./support/browser";
import { poll, startServer, type TestServer, temporaryDirectory } from "./support/server";
import { sendLogs } from "./support/telemetry";

const TOKEN = "tail-walk-token";
const BATCH_LINES = 100;
const BATCH_INTERVAL_MS = 100;

after(closeBrowser);

function startServerWithToken(): Promise<TestServer> {
  const path = join(temporaryDirectory(), "access.yaml");
  const sha256 = createHash("sha256").update(TOKEN).digest("hex");
  writeFileSync(
    path,
    JSON.stringify({ tokens: { walk: { sha256: [sha256], tenants: ["shop"], rights: ["read", "write"] } } }),
  );
  return startServer("--access", path);
}

/** Writes numbered lines, starting with `first`, until `isDone` returns true. Returns the next number. */
async function writeUntil(
  server: TestServer,
  first: number,
  isDone: () => Promise<boolean>,
): Promise<number> {
  const target = { url: server.url, headers: { Authorization: `Bearer ${TOKEN}` } };
  const writes: Promise<void>[] = [];
  const timer = setInterval(() => {
    const start = first + writes.length * BATCH_LINES;
    const lines = Array.from(
      { length: BATCH_LINES },
      (_, index) => [msToNanos(Date.now()), `request ${start + index} done`] as const,
    );
    writes.push(sendLogs(target, { service_name: "api" }, lines));
  }, BATCH_INTERVAL_MS);
  await poll("the tail to show the lines", isDone).finally(() => clearInterval(timer));
  await Promise.all(writes);
  return first + writes.length * BATCH_LINES;
}

async function readCount(page: Page, pattern: RegExp): Promise<number> {
  const text = await page.getByRole("region", { name: "Live tail" }).innerText();
  return Number(pattern.exec(text)?.[1]?.replaceAll(",", "") ?? 0);
}

/** Headless Chromium never hides a tab. */
function setHidden(page: Page, isHidden: boolean): Promise<void> {
  return page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, isHidden);
}

async function tail(page: Page, server: TestServer): Promise<void> {
  await page.getByLabel("API token").fill(TOKEN);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("button", { name: "Live tail" }).click();
  await page.getByText("Streaming").waitFor();
  const received = (): Promise<number> => readCount(page, /([\d,]+) lines/);
  let written = await writeUntil(server, 0, async () => (await received()) >= 1000);

  const table = page.getByRole("table", { name: "Log lines" });
  const selection = (): Promise<unknown> =>
    page.evaluate(() => [String(getSelection()), getSelection()?.getRangeAt(0).getBoundingClientRect().y]);
  const box = await table.boundingBox();
  assert.ok(box);
  await page.mouse.move(box.x + 20, box.y + 60);
  await page.mouse.down();
  await page.mouse.move(box.x + 500, box.y + 104, { steps: 3 });
  await page.mouse.up();
  const selected = await selection();
  assert.match(String(selected), /request \d+ done/);
  written = await writeUntil(
    server,
    written,
    async () => (await readCount(page, /([\d,]+) new lines/)) >= 2000,
  );
  assert.deepEqual(await selection(), selected);

  await Promise.all([page.getByText("Reconnecting").waitFor(), server.restart()]);
  assert.deepEqual(await selection(), selected);
  await page.getByRole("button", { name: "Resume" }).click();
  const beforeRestart = written;
  written = await writeUntil(server, written, async () => (await received()) > beforeRestart);
  await table.getByText(`request ${written - 1} done`).waitFor();
  await poll(`exactly ${formatCount(written)} lines`, async () => (await received()) === written);

  const closed = page.waitForEvent("requestfailed", (request) => request.url().includes("/logs/tail"));
  await setHidden(page, true);
  await closed;
  const reopened = page.waitForResponse(/logs\/tail.*resume=/);
  await setHidden(page, false);
  await reopened;

  await page.mouse.move(box.x + 500, box.y + 104);
  await page.mouse.wheel(0, 200);
  await page.getByText("Paused").waitFor();
}

test("tails with a token, keeps selected text still, and resumes without duplicates", async (context) => {
  const server = await startServerWithToken();
  context.after(() => server.stop());
  await walk(`${server.url}/ui/logs`, (page) => tail(page, server), { expectsFailedRequests: true });
});
