// Serves a page with the script of docs/reference/browser-monitoring.md from an instrumented backend,
// visits it in Chromium, and checks the results of the documented queries.
// Usage: browser_monitoring.cjs HTTP_ADDRESS OTLP_HTTP_ADDRESS PAGE_ORIGIN BROWSER_TOKEN BACKEND_TOKEN

const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { trace } = require("@opentelemetry/api");
const { OTLPTraceExporter } = require("@opentelemetry/exporter-trace-otlp-http");
const { registerInstrumentations } = require("@opentelemetry/instrumentation");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const { resourceFromAttributes } = require("@opentelemetry/resources");
const { NodeTracerProvider, SimpleSpanProcessor } = require("@opentelemetry/sdk-trace-node");
const esbuild = require("esbuild");
const { chromium } = require("playwright-core");

const TIMEOUT_MS = 60_000;
const [httpAddress, otlpAddress, origin, browserToken, backendToken] = process.argv.slice(2);
const bearer = (token) => ({ Authorization: `Bearer ${token}` });
const manual = fs.readFileSync(path.join(__dirname, "../../docs/reference/browser-monitoring.md"), "utf8");

function codeBlocks(language) {
  return [...manual.matchAll(/^```(\w+)\n(.*?)^```/gms)].filter((block) => block[1] === language).map((block) => block[2]);
}

function bundleSetupScript() {
  const [script] = codeBlocks("js");
  const contents = script
    .replace(/TRICORD_URL = ".*"/, `TRICORD_URL = "http://${otlpAddress}"`)
    .replace(/TOKEN = ".*"/, `TOKEN = "${browserToken}"`);
  assert(contents.includes(otlpAddress) && contents.includes(browserToken), "the script's constants were renamed");
  const stdin = { contents, resolveDir: process.env.NODE_PATH };
  return esbuild.buildSync({ stdin, bundle: true, minify: true, write: false }).outputFiles[0].text;
}

function renderPage() {
  const { traceId, spanId } = trace.getActiveSpan().spanContext();
  return `<!doctype html>
    ${codeBlocks("html")[0].replace("TRACE_ID", traceId).replace("SPAN_ID", spanId)}
    <script src="/monitoring.js"></script>
    <h1>Teapot</h1>
    <button onclick="buy()">Buy</button>
    <script>
      function buy() {
        // INP ignores fast interactions.
        for (const start = performance.now(); performance.now() - start < 60; );
        fetch("/api/cart?key=secret").then(() => Promise.reject(new RangeError("out of stock")));
        throw new TypeError("no price");
      }
    </script>`;
}

function instrumentBackend() {
  const exporter = new OTLPTraceExporter({ url: `http://${otlpAddress}/v1/traces`, headers: bearer(backendToken) });
  const resource = resourceFromAttributes({ "service.name": "backend" });
  new NodeTracerProvider({ resource, spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
  registerInstrumentations({ instrumentations: [new HttpInstrumentation()] });
}

/** Serves the site and returns its origin. */
async function serveSite(port, bundle) {
  // The instrumentation patches the module when it is loaded.
  const server = require("node:http").createServer((request, response) => {
    const isScript = request.url === "/monitoring.js";
    response.setHeader("Content-Type", isScript ? "text/javascript" : "text/html");
    response.end(isScript ? bundle : renderPage());
  });
  await once(server.listen(port, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

function launchChromium() {
  const installed = ["chromium", "chromium-browser", "google-chrome"]
    .flatMap((name) => process.env.PATH.split(path.delimiter).map((directory) => path.join(directory, name)))
    .find(fs.existsSync);
  const executablePath = process.env.CHROMIUM_BIN ?? installed;
  assert(executablePath, "install chromium, or set CHROMIUM_BIN");
  // Playwright already disables background networking, component updates and sync.
  const args = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  return chromium.launch({ executablePath, args });
}

async function eventually(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

async function get(route, parameters) {
  const url = `http://${httpAddress}${route}?${new URLSearchParams(parameters)}`;
  const response = await fetch(url, { headers: bearer(backendToken) });
  const body = await response.text();
  assert(response.ok, `${url}: ${body}`);
  return JSON.parse(body);
}

/** Waits until a LogQL query returns positive samples with exactly the expected values of a label. */
function expectLabelValues(query, label, expected) {
  return eventually(async () => {
    const { data } = await get("/loki/api/v1/query", { query });
    const values = data.result.filter(({ value }) => Number(value[1]) > 0).map(({ metric }) => metric[label]);
    assert.deepEqual(values.sort(), expected);
  });
}

/** Waits until a TraceQL query finds one trace, whose root span belongs to the expected service. */
function expectTrace(q, rootService) {
  return eventually(async () => {
    const { traces = [] } = await get("/tempo/api/search", { q });
    const roots = traces.map((found) => found.rootServiceName);
    assert.deepEqual(roots, [rootService], `${q}: ${roots}`);
  });
}

function expectVitals(page, names) {
  const records = `{service_name="storefront"} | event_name="browser.web_vital" | page="${page}"`;
  return expectLabelValues(`sum by (name) (count_over_time(${records} [1h]))`, "name", names);
}

/** Posts from a page. Returns the status, or "blocked" if CORS fails. */
function postFromPage(page, url, token) {
  const request = { method: "POST", headers: { ...bearer(token), "Content-Type": "application/json" }, body: "{}" };
  const post = ([url, request]) => fetch(url, request).then(({ status }) => status, () => "blocked");
  return page.evaluate(post, [url, request]);
}

async function checkDocumentedQueries(page) {
  const [lcpByPage, errorsByPage] = codeBlocks("logql");
  const [pageLoads, backendRequests] = codeBlocks("traceql");
  await page.goto(`${origin}/products/42?token=secret#secret`);
  await expectVitals("/products/:id", ["FCP", "TTFB"]);
  await page.click("button");
  await expectLabelValues(errorsByPage, "exception_type", ["RangeError", "TypeError"]);
  const cleanErrors = '{service_name="storefront"} | event_name="exception" | exception_stacktrace!~"(?s).*secret.*"';
  const cleanErrorsByType = `sum by (exception_type) (count_over_time(${cleanErrors} [1h]))`;
  await expectLabelValues(cleanErrorsByType, "exception_type", ["RangeError", "TypeError"]);
  await expectTrace(pageLoads, "backend");
  await expectTrace(backendRequests, "storefront");
  await expectTrace(`{ name = "documentLoad" && span.url.full = "${origin}/products/42" }`, "backend");
  await expectTrace(`{ kind = client && span.url.full = "${origin}/api/cart" }`, "storefront");
  // CLS and INP are reported only when the visitor leaves.
  await page.goto("about:blank");
  await expectVitals("/products/:id", ["CLS", "FCP", "INP", "LCP", "TTFB"]);
  await expectLabelValues(lcpByPage, "page", ["/products/:id"]);
}

/** Closes a tab before the first batch of spans is due, so that the export and its preflight outlive the page. */
async function checkClosedTab(page) {
  await page.goto(`${origin}/bounce`);
  await expectVitals("/bounce", ["FCP", "TTFB"]);
  await page.close({ runBeforeUnload: true });
  await expectVitals("/bounce", ["CLS", "FCP", "LCP", "TTFB"]);
  await expectTrace('{ name = "documentLoad" && span.page = "/bounce" }', "backend");
}

async function checkRejections(page, foreignOrigin) {
  const logsUrl = `http://${httpAddress}/v1/logs`;
  const queryUrl = `http://${httpAddress}/api/v1/query?query=up`;
  await page.goto(origin);
  assert.equal(await postFromPage(page, logsUrl, browserToken), 200);
  assert.equal(await postFromPage(page, logsUrl, "wrong"), 401);
  assert.equal(await postFromPage(page, queryUrl, browserToken), "blocked");
  await page.goto(foreignOrigin);
  assert.equal(await postFromPage(page, logsUrl, browserToken), "blocked");
  // The server also rejects both requests if a client skips the preflight.
  for (const [url, Origin] of [[queryUrl, origin], [logsUrl, foreignOrigin]]) {
    const response = await fetch(url, { method: "POST", headers: { ...bearer(browserToken), Origin } });
    assert.equal(response.status, 403, await response.text());
  }
}

async function main() {
  const bundle = bundleSetupScript();
  instrumentBackend();
  await serveSite(new URL(origin).port, bundle);
  const browser = await launchChromium();
  // Each context has its own preflight cache, and stays open after its page closes.
  const newPage = async () => {
    const context = await browser.newContext();
    context.setDefaultTimeout(TIMEOUT_MS);
    return context.newPage();
  };
  try {
    await checkDocumentedQueries(await newPage());
    await checkClosedTab(await newPage());
    await checkRejections(await newPage(), await serveSite(0, bundle));
  } finally {
    await browser.close();
  }
}

main();
