// Starts a cluster of separate processes on loopback: a metadata member, two data nodes, an ingester and a proxy.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { ClusterView } from "../../src/api/generated";
import { listenFlags, ManagedProcess, serveUi, temporaryDirectory, tricordBinary } from "./server";

export interface ClusterProcess {
  url: string;
  process: ManagedProcess;
}

export interface TestCluster {
  /** The address of the UI and the query APIs. */
  url: string;
  proxy: ClusterProcess;
  ingester: ClusterProcess;
  /** Every shard has one replica, so each data node holds the only replica of half of the shards. */
  dataNodes: readonly [ClusterProcess, ClusterProcess];
  stop(): Promise<unknown>;
}

export async function startCluster(): Promise<TestCluster> {
  const metadataListen = await listenFlags();
  const metadataRpc = metadataListen.flags[metadataListen.flags.indexOf("--rpc-listen") + 1];
  const layout = [`--metadata=${metadataRpc}`, "--shards=8", "--replicas=1", "--min-insync=1"];
  const all: ClusterProcess[] = [];
  async function start(args: readonly string[], listen?: typeof metadataListen): Promise<ClusterProcess> {
    const { url, flags } = listen ?? (await listenFlags());
    const allArgs = [
      ...args,
      "--data-dir",
      temporaryDirectory(),
      ...layout,
      "--own-telemetry=false",
      ...flags,
    ];
    const started = { url, process: new ManagedProcess(tricordBinary(), allArgs).start() };
    all.push(started);
    return started;
  }
  await start(["metadata"], metadataListen);
  const dataNodes = [await start(["querier"]), await start(["querier"])] as const;
  const [ingester, proxy] = [await start(["ingester"]), await start(["proxy"])];
  await promisify(execFile)(tricordBinary(), ["cluster", "init", ...layout]);
  for (const { url, process } of all) {
    await process.waitFor("the cluster", async () => (await fetch(`${url}/health/ready`)).ok);
  }
  await proxy.process.waitFor("shards on both data nodes", async () => {
    const { data }: { data: ClusterView } = await (await fetch(`${proxy.url}/api/v1/status/cluster`)).json();
    return data.level !== "trouble" && data.nodes.filter(({ copies }) => copies > 0).length === 2;
  });
  const stop = (): Promise<unknown> => Promise.all(all.map(({ process }) => process.kill()));
  return { url: await serveUi(proxy.url), proxy, ingester, dataNodes, stop };
}
