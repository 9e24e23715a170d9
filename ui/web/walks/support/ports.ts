// Reserves loopback ports for the servers of the walks.
//
// A port is unbound before its server starts and during a restart, so binding it does not show that it is
// available. Ports are therefore reserved in pairs: this process listens on the even port until it exits, which
// locks the odd port for all walk processes.

import { once } from "node:events";
import { createServer, type Server } from "node:net";

// The Rust tests and the deployment checks use lower ports. The kernel assigns higher ports to clients.
const MIN_PORT = 32_000;
const MAX_PORT = 32_767;

/** Listens on `port` without keeping this process alive. Returns `undefined` if the port is in use. */
async function tryListen(port: number): Promise<Server | undefined> {
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
    return server.unref();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EADDRINUSE") return undefined;
    throw error;
  }
}

/** Returns an unbound port that stays reserved until this process exits. */
export async function reservePort(): Promise<number> {
  for (let port = MIN_PORT + 1; port <= MAX_PORT; port += 2) {
    const lock = await tryListen(port - 1);
    if (!lock) continue;

    const probe = await tryListen(port);
    if (!probe) continue;

    await once(probe.close(), "close");
    return port;
  }
  throw new Error(`no free port between ${MIN_PORT} and ${MAX_PORT}`);
}
