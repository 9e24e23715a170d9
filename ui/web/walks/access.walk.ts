// Walk 10: sign-in, tenant permissions and revocation. Also walks through the Status tabs that a reader can use.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { msToNanos } from "../src/lib/time";
import { assertAccessible, closeBrowser, settle, walk } from "./support/browser";
import { poll, startServer, temporaryDirectory } from "./support/server";
import { sendLogs, sendSamples } from "./support/telemetry";

/** The bcrypt hash of the password `secret`. */
const PASSWORD_HASH = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";
const EXPECTS_401 = { expectsFailedRequests: true };
const directory = temporaryDirectory();

function writeConfig(name: string, contents: unknown): string {
  writeFileSync(join(directory, name), JSON.stringify(contents));
  return join(directory, name);
}

/** Writes the access file. The secret of each reader token is its name. */
function writeAccess(readerTokens: readonly string[]): string {
  const grant = (name: string): unknown => ({
    sha256: [createHash("sha256").update(name).digest("hex")],
    tenants: ["pay", "shop"],
    rights: ["read"],
  });
  return writeConfig("access.yaml", {
    users: { operator: { tenants: ["*"], rights: ["read", "write", "admin"] } },
    tokens: Object.fromEntries(readerTokens.map((name) => [name, grant(name)])),
  });
}

const server = await startServer(
  "--proxy-enable-admin-api=true",
  `--access=${writeAccess(["reader-token", "revoked-token"])}`,
  `--web-config=${writeConfig("web.yaml", { basic_auth_users: { operator: PASSWORD_HASH, guest: PASSWORD_HASH } })}`,
  `--config=${writeConfig("tricord.yaml", { ingester: { limits: { tenants: { shop: { max_series: 10, max_labels: 4 } } } } })}`,
);
after(async () => {
  await closeBrowser();
  await server.stop();
});

function writeAs(tenant: string, lines: readonly string[]): Promise<void> {
  const headers = { Authorization: `Basic ${btoa("operator:secret")}`, "X-Scope-OrgID": tenant };
  return sendSamples({ url: server.url, headers }, lines);
}

await writeAs("internal", ["salaries 1"]);
await writeAs("shop", ["up 1", ...["a", "b", "c"].map((user) => `orders{user="${user}",region="eu"} 1`)]);
await assert.rejects(writeAs("shop", ['wide{a="1",b="1",c="1",d="1"} 1']));

async function signInWithToken(page: Page, token: string): Promise<void> {
  await page.getByRole("radio", { name: "Token" }).click();
  await page.getByLabel("API token").fill(token);
  await page.keyboard.press("Enter");
}

async function signInWithPassword(page: Page, user: string, password: string): Promise<void> {
  await page.getByRole("radio", { name: "Password" }).click();
  await page.getByLabel("User name").fill(user);
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
}

async function reloadUntil(page: Page, text: string | RegExp): Promise<void> {
  await poll(String(text), async () => {
    await page.getByRole("button", { name: "Refresh" }).click();
    await settle(page);
    return page.getByText(text).first().isVisible();
  });
}

test("a reader sees only permitted tenants, and their usage, rejected data and cardinality", () =>
  walk(
    `${server.url}/ui/status?tenant=shop`,
    async (page) => {
      await signInWithToken(page, "wrong");
      await page.getByText("The token is invalid, expired or revoked.").waitFor();
      await assertAccessible(page);
      await signInWithToken(page, "reader-token");
      const failures: string[] = [];
      page.on("response", (response) => response.ok() || failures.push(response.url()));
      await page.getByRole("button", { name: "Tenant: shop" }).click();
      assert.deepEqual(
        await page
          .getByRole("dialog")
          .getByRole("button", { name: /^(?!Dismiss)/ })
          .allInnerTexts(),
        ["pay", "shop"],
      );
      await page.keyboard.press("Escape");
      await reloadUntil(page, "40%");
      await page.getByRole("radio", { name: "Cluster" }).click();
      await page.getByText("The cluster status is for administrators").waitFor();

      await page.getByRole("radio", { name: "Rejected data" }).click();
      await reloadUntil(page, "Label limit exceeded");
      await page.getByRole("listitem").getByText("1 sample", { exact: true }).waitFor();
      await assertAccessible(page);

      await page.getByRole("radio", { name: "Cardinality" }).click();
      await page.getByRole("row", { name: "orders 75% 3 +3" }).press("Enter");
      await page.getByRole("table", { name: "Labels of orders" }).getByText("user").click();
      await page.getByRole("row", { name: "b 33.3% 1 +1" }).waitFor();
      await assertAccessible(page);
      await page.getByRole("button", { name: "Drop label" }).click();
      await page.getByText("Adding the rule requires the admin permission").waitFor();
      await page.getByRole("button", { name: "Close" }).click();
      await page.getByRole("region", { name: "Values of user" }).getByRole("link").click();
      await page.getByText("3 series").waitFor();
      assert.deepEqual(failures, []);

      await page.goto(`${server.url}/ui/metrics?tenant=internal&q=salaries`);
      await page
        .getByRole("alert")
        .getByText(/internal/)
        .first()
        .waitFor();
    },
    EXPECTS_401,
  ));

test("an administrator sees what storage is spent on, and drops the largest metric", async () => {
  const target = {
    url: server.url,
    headers: { Authorization: `Basic ${btoa("operator:secret")}`, "X-Scope-OrgID": "costs" },
  };
  const timeMs = Date.now() - 60_000;
  const series = ['noise{job="a"}', 'noise{job="b"}', 'noise{job="c"}', 'sales{job="a"}'];
  await sendSamples(
    target,
    series.map((name) => `${name} 1 ${timeMs}`),
  );
  await sendLogs(target, { service_name: "chatty" }, [[msToNanos(timeMs), "0123456789"]]);

  async function steps(page: Page): Promise<void> {
    await signInWithPassword(page, "operator", "secret");
    await page.getByText("Samples: 4, at 1.21 bytes each").waitFor();
    await page.getByRole("table", { name: "Metrics by job" }).getByRole("row", { name: "a 50% 2" }).waitFor();
    await assertAccessible(page);

    await page.getByRole("row", { name: "chatty 100% 1 10 B" }).getByRole("button").click();
    await page.getByText('tenants: ["costs"]').waitFor();
    await page.getByRole("button", { name: "Close" }).click();

    await page.getByRole("row", { name: "noise 75% 3" }).getByRole("button").click();
    await page.getByText("3 recent series would become 0.").waitFor();
    await page.getByRole("button", { name: "Add rule" }).click();
    await page.getByRole("button", { name: "Confirm" }).click();
    await page.getByText("The rule was added").waitFor();
  }
  await walk(`${server.url}/ui/status?tenant=costs&tab=storage`, steps, EXPECTS_401);

  const stored = await fetch(`${server.url}/api/v1/write_relabel_configs`, { headers: target.headers });
  assert.match((await stored.json()).data.rules, /regex: "noise", action: drop/);
});

test("an administrator previews and adds the rule that drops a label", () =>
  walk(
    `${server.url}/ui/status?tenant=pay&tab=cardinality&metric=payments&label=card`,
    async (page) => {
      await writeAs("pay", ['payments{card="a"} 1', 'payments{card="b"} 1', 'refunds{card="a"} 1']);
      await signInWithPassword(page, "operator", "secret");
      await page.getByRole("button", { name: "Drop label" }).click();
      await page.getByText("2 recent series would become 1.").waitFor();
      await page.getByText("1 series would collide").waitFor();
      await assertAccessible(page);
      await page.getByRole("button", { name: "Add rule" }).click();
      await page.getByRole("button", { name: "Confirm" }).click();
      await page.getByText("The rule was added").waitFor();
      const headers = { Authorization: "Bearer reader-token", "X-Scope-OrgID": "pay" };
      const stored = await fetch(`${server.url}/api/v1/write_relabel_configs`, { headers });
      assert.match((await stored.json()).data.rules, /regex: "payments", target_label: "card"/);
    },
    EXPECTS_401,
  ));

test("revoking the token returns to sign-in", () =>
  walk(
    `${server.url}/ui/metrics?tenant=shop&q=orders`,
    async (page) => {
      await signInWithToken(page, "revoked-token");
      await page.getByText("3 series").waitFor();
      writeAccess(["reader-token"]);
      await poll("the revocation", async () => {
        const headers = { Authorization: "Bearer revoked-token" };
        return (await fetch(`${server.url}/api/v1/whoami`, { headers })).status === 401;
      });
      await page.getByRole("button", { name: "Refresh" }).click();
      await page.getByRole("heading", { name: "Sign in to Tricord" }).waitFor();
      assert.doesNotMatch(
        await page.evaluate(() => JSON.stringify(sessionStorage) + location.href),
        /revoked-token/,
      );
    },
    EXPECTS_401,
  ));

test("a user without permissions gets an explanation, and an administrator sees all tenants", () =>
  walk(
    `${server.url}/ui/status?tab=tenants`,
    async (page) => {
      await signInWithPassword(page, "guest", "wrong");
      await page.getByText("The user name or password is incorrect.").waitFor();
      await signInWithPassword(page, "guest", "secret");
      await page.getByText("guest cannot read any tenant").waitFor();
      await page.getByRole("button", { name: "Sign out" }).click();
      await signInWithPassword(page, "operator", "secret");
      await page.getByRole("table", { name: "Tenants" }).getByText("internal").click();
      await page.reload();
      await page.getByRole("heading", { name: "Usage of internal" }).waitFor();
      await assertAccessible(page);
    },
    EXPECTS_401,
  ));

test("a password stays valid in a new tab, and is stored nowhere", () =>
  walk(
    `${server.url}/ui/overview`,
    async (page) => {
      await signInWithPassword(page, "operator", "secret");
      await page.getByRole("button", { name: "Settings" }).waitFor();
      const stored = await page.evaluate(() =>
        JSON.stringify([sessionStorage, localStorage, document.cookie]),
      );
      assert.doesNotMatch(stored, /Basic|tricord_session/);

      const tab = await page.context().newPage();
      await tab.goto(`${server.url}/ui/metrics?tenant=shop&q=orders`);
      await tab.getByText("3 series").waitFor();
    },
    EXPECTS_401,
  ));

test("a password still works if the server cannot store sessions", () =>
  walk(
    `${server.url}/ui/metrics?tenant=shop&q=orders`,
    async (page) => {
      await page.route("**/api/v1/session", (route) => route.fulfill({ status: 503 }));
      await signInWithPassword(page, "operator", "secret");
      await page.getByText("3 series").waitFor();
    },
    EXPECTS_401,
  ));

test("a reader sees agent policies but cannot change them", async () => {
  const response = await fetch(`${server.url}/api/v1/agents/policies/sampling`, {
    method: "PUT",
    headers: { Authorization: `Basic ${btoa("operator:secret")}`, "X-Scope-OrgID": "shop" },
    body: JSON.stringify({ sampling: { rate: 0.5 } }),
  });
  assert.ok(response.ok, await response.text());
  await walk(
    `${server.url}/ui/agents?tenant=shop`,
    async (page) => {
      await signInWithToken(page, "reader-token");
      await page.getByText("50% sampling").click();
      await page.getByText("requires the admin permission").waitFor();
      assert.equal(await page.getByRole("button", { name: /New policy|Edit|Delete/ }).count(), 0);
    },
    EXPECTS_401,
  );
});
