// Serves the UI from its sources in front of a running Tricord, so that a change needs no Rust build.

import { once } from "node:events";
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from "node:http";
import { extname } from "node:path";
import type { bundle } from "../build.mjs";

const CONTENT_TYPES: Record<string, string> = {
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".woff2": "font/woff2",
  ".txt": "text/plain",
};

type UiFiles = Awaited<ReturnType<typeof bundle>>;

/** Listens on loopback. `loadFiles` is called for every page load. */
export async function startDevServer(
  backend: string,
  port: number,
  loadFiles: () => Promise<UiFiles>,
): Promise<Server> {
  let files: UiFiles = new Map();

  /** Responds with the current page under the backend's content security policy. */
  async function servePage(upstream: IncomingMessage, response: ServerResponse): Promise<void> {
    upstream.resume();
    files = await loadFiles();
    const policy = String(upstream.headers["content-security-policy"]);
    const nonce = /'nonce-([^']+)'/.exec(policy)?.[1] ?? "";
    response.writeHead(200, { "content-type": "text/html", "content-security-policy": policy });
    response.end(String(files.get("index.html")).replaceAll("__CSP_NONCE__", nonce));
  }

  const server = createServer((incoming, response) => {
    const url = new URL(incoming.url ?? "/", backend);
    const asset = files.get(url.pathname.replace("/ui/", ""));
    if (asset) {
      response.writeHead(200, { "content-type": CONTENT_TYPES[extname(url.pathname)] }).end(asset);
      return;
    }
    const forwarded = request(url, { method: incoming.method, headers: incoming.headers }, (upstream) => {
      if (upstream.headers["content-security-policy"]?.includes("'nonce-")) {
        servePage(upstream, response).catch((error) => response.writeHead(500).end(String(error)));
        return;
      }
      response.writeHead(upstream.statusCode ?? 502, upstream.headers).flushHeaders();
      upstream.on("error", () => response.destroy()).pipe(response);
    });
    forwarded.on("error", () => response.destroy());
    response.on("close", () => forwarded.destroy());
    incoming.pipe(forwarded);
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  return server;
}
