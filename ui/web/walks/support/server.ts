// Starts the real Tricord binary on loopback for the walks.

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { bundle } from "../../build.mjs";
import { startDevServer } from "../../tools/devServer";
import { reservePort } from "./ports";

const POLL_TIMEOUT_MS = 120_000;
const running = new Set<ChildProcess>();
const directories: string[] = [];

process.on("exit", () => {
  for (const child of running) child.kill("SIGKILL");
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});

export function tricordBinary(): string {
  const path = process.env.TRICORD_BIN;
  if (!path) throw new Error("set TRICORD_BIN to the path of the tricord binary");
  return path;
}

/** Creates a directory that is removed when this process exits. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), "tricord-ui-"));
  directories.push(directory);
  return directory;
}

/** Calls `check` until it returns a true value without throwing, and returns that value. */
export async function poll<T>(description: string, check: () => T | Promise<T>): Promise<NonNullable<T>> {
  const deadline = Date.now() + POLL_TIMEOUT_MS;
  let cause: unknown;
  while (Date.now() < deadline) {
    try {
      const value = await check();
      if (value) return value;
    } catch (error) {
      cause = error;
    }
    await delay(50);
  }
  throw new Error(`timed out waiting for ${description}`, { cause });
}

/** A child process that does not outlive this process. */
export class ManagedProcess {
  output = "";
  private child?: ChildProcess;
  /** The exit code or signal. It is set once the process has exited and `output` is complete. */
  private exitStatus?: string;

  constructor(
    private readonly command: string,
    private readonly args: readonly string[],
    private readonly user?: { uid: number; gid: number },
  ) {}

  start(): this {
    // The temporary files of a killed process are removed with this directory.
    const child = spawn(this.command, this.args, {
      ...this.user,
      env: { ...process.env, TMPDIR: temporaryDirectory() },
    });
    running.add(child.on("exit", () => running.delete(child)));
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (chunk) => {
        this.output += chunk;
      });
    }

    this.child = child;
    this.exitStatus = undefined;
    child.on("close", (code, signal) => {
      if (this.child === child) this.exitStatus = signal ?? `code ${code}`;
    });
    return this;
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    if (this.child && running.has(this.child) && this.child.kill(signal)) await once(this.child, "exit");
  }

  /** Polls like `poll`, but fails as soon as the process exits. The error includes the process's output. */
  async waitFor(description: string, check: () => unknown): Promise<void> {
    await poll(description, () => this.exitStatus ?? check()).catch((cause) => {
      throw new Error(`${cause.message}; output:\n${this.output}`, { cause });
    });

    if (this.exitStatus) {
      throw new Error(
        `process exited with ${this.exitStatus} while waiting for ${description}; output:\n${this.output}`,
      );
    }
  }
}

/** Returns flags that put every listener on a free loopback port, and the URL of the HTTP port. */
export async function listenFlags(): Promise<{ url: string; flags: string[] }> {
  const flags: string[] = [];
  for (const name of ["http", "rpc", "otlp-grpc", "otlp-http"]) {
    flags.push(`--${name}-listen`, `127.0.0.1:${await reservePort()}`);
  }
  return { url: `http://${flags[1]}`, flags };
}

export interface TestServer {
  /** The address of the UI and the APIs, without a trailing slash. */
  url: string;
  process: ManagedProcess;
  /** Stops the server with SIGTERM, and starts it again with the same data and ports. */
  restart(): Promise<void>;
  stop(): Promise<void>;
}

/** With `TRICORD_UI_SOURCES=1`, the walks test the UI's sources instead of the UI in the binary. */
export async function serveUi(backend: string): Promise<string> {
  if (!process.env.TRICORD_UI_SOURCES) return backend;
  const files = await bundle();
  const server = (await startDevServer(backend, 0, async () => files)).unref();
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function start(args: readonly string[], isLoaded: (output: string) => boolean): Promise<TestServer> {
  const { url, flags } = await listenFlags();
  const child = new ManagedProcess(tricordBinary(), [...args, ...flags]);
  const run = (): Promise<void> =>
    child
      .start()
      .waitFor("the server", async () => isLoaded(child.output) && (await fetch(`${url}/health/ready`)).ok);
  await run();
  return {
    url: await serveUi(url),
    process: child,
    restart: () => child.kill("SIGTERM").then(run),
    stop: () => child.kill(),
  };
}

/** Starts an empty single-process server. */
export function startServer(...flags: string[]): Promise<TestServer> {
  return start(["--data-dir", temporaryDirectory(), ...flags], () => true);
}

/** Starts `tricord demo` and waits until its history is loaded. */
export function startDemo(...flags: string[]): Promise<TestServer> {
  return start(["demo", ...flags], (output) => output.includes("/ui/overview"));
}
