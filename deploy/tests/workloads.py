#!/usr/bin/env -S python3 -B
"""Runs Kubernetes manifests without a cluster: every pod is a process with the command, environment, user, files,
network, probes and grace that its manifest gives it.

The pods must become ready by themselves, take metrics, traces and logs, and answer queries. Then they are replaced by
another build with another setting while a writer and a reader go on, and in the end all are stopped. Needs root.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from kubelet import certificates
from kubelet.cluster import Cluster
from kubelet.image import Image
from kubelet.manifests import Manifests
from kubelet.sandbox import mount
from traffic import Reader, Writer

DEPLOY = Path(__file__).resolve().parent.parent
# All that the test makes is in memory below this folder, which no other process sees.
FOLDER = Path("/run")
# What the update changes.
VARIABLE, SETTING, VALUE = "TRICORD_PROXY_SLOW_QUERY", "slow_query", "4s"
# Where operators run commands: in a pod of a cluster, or of a single process.
COMMANDS = ("tricord-metadata-0", "tricord-0")
INSIDE = "TRICORD_WORKLOADS_INSIDE"


def arguments():
    """What was asked for."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/tricord/target"))
    binary = os.environ.get("TRICORD_BINARY", target / "debug/tricord")
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("kustomizations", nargs="*", default=["base"], help="base (the default), overlays/single, …")
    parser.add_argument("--component", action="append", default=[], help="cert-manager, …; may be repeated")
    parser.add_argument("--binary", type=Path, default=binary, help="the build to run (%(default)s)")
    parser.add_argument("--next-binary", type=Path, help="the build to update to (a copy of the first)")
    parser.add_argument("--logs", type=Path, help="a folder for what the pods print")
    parser.add_argument("--without-update", action="store_true", help="start, write, read and stop, which is quicker")
    parser.add_argument("--limit", type=int, default=60, help="seconds for each step (%(default)s)")
    return parser.parse_args()


def each_in_namespaces_of_its_own(kustomizations):
    """Runs this program again for each of them, where processes, mounts and networks end with it, however it ends."""
    walls = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--net", "--pid", "--fork", "--kill-child"]
    command = [*walls, "--mount-proc", sys.executable, "-B", *sys.argv]
    with contextlib.ExitStack() as stack:
        running = []
        for name in kustomizations:
            running.append(stack.enter_context(subprocess.Popen(command, env={**os.environ, INSIDE: name})))
            stack.callback(running[-1].kill)
        return int(any([process.wait() for process in running]))


class Story:
    """What happens to one kustomization."""

    def __init__(self, kustomization, options):
        self.kustomization, self.options, self.begun = kustomization, options, time.monotonic()
        self.clients, self.secrets = (), []
        self.logs = (options.logs or FOLDER / "logs") / Path(kustomization).name
        self.logs.mkdir(parents=True, exist_ok=True)
        self.cluster = Cluster(FOLDER, Image(DEPLOY / "Dockerfile"), self.logs, options.limit)

    def say(self, text):
        """Says what has been reached."""
        print(f"{self.kustomization}: {time.monotonic() - self.begun:5.1f} s: {text}", flush=True)

    def manifests(self, name, binary, **said):
        """Renders a kustomization that says this, as users write one, and has a build for each image that it names."""
        folder = FOLDER / name
        folder.mkdir()
        # JSON is YAML too.
        (folder / "kustomization.yaml").write_text(json.dumps(said))
        manifests = Manifests(folder)
        if not self.secrets:
            self.secrets = certificates.issue(manifests)
        manifests.objects += self.secrets
        for image in manifests.images() - self.cluster.builds.keys():
            self.cluster.add_build(image, binary)
        return manifests

    def first(self):
        """What was asked for."""
        named = {
            "resources": [self.kustomization],
            "components": [f"components/{name}" for name in self.options.component],
        }
        for key, paths in named.items():
            named[key] = [os.path.relpath(DEPLOY / "kubernetes" / path, FOLDER / "first") for path in paths]
        return self.manifests("first", self.options.binary, **named)

    def next(self):
        """The same with another image and another setting."""
        changed = {
            "name": "tricord-cluster",
            "namespace": "tricord",
            "behavior": "merge",
            "literals": [f"{VARIABLE}={VALUE}"],
        }
        return self.manifests(
            "next",
            self.options.next_binary or self.options.binary,
            resources=["../first"],
            images=[{"name": "tricord", "newTag": "next"}],
            configMapGenerator=[changed],
        )

    def run(self):
        """The whole story."""
        manifests = self.first()
        self.cluster.apply(manifests)
        self.say(f"{len(self.cluster.pods())} pods are ready")
        writer, reader = self.clients = self.callers(manifests)
        for client in self.clients:
            client.start()
        self.wait_for_rounds(5)
        self.say("metrics, traces and logs are taken and found")
        self.command(COMMANDS, "backup", "--into", "/var/lib/tricord/backup")
        self.say("a command in a pod has taken a backup")
        if not self.options.without_update:
            self.cluster.apply(self.next())
            self.wait_for_rounds(5)
            self.say("all pods are replaced")
        for client in self.clients:
            client.stop()
        self.say(f"{writer.summary()}; {reader.summary()}")
        if not self.options.without_update and (value := reader.setting(SETTING)) != VALUE:
            raise RuntimeError(f"{SETTING} is {value} after the update, not {VALUE}")
        reader.find_all()
        self.say(f"all {writer.rounds} numbers are there that were acknowledged")
        if manifests.of_kind("Certificate") and ("Deployment", "tricord-proxy") in self.cluster.workloads:
            self.refuse_proxies()
            self.say("certificates allow what their role needs")
        self.cluster.stop()
        self.say("all pods have ended within their grace")

    def command(self, names, *words):
        """Runs `tricord cluster` with these words in the first pod whose name begins so."""
        pod = next(pod for pod in self.cluster.pods() if pod.name.startswith(names))
        return pod.process.execute(["tricord", "cluster", *words], self.options.limit)

    def refuse_proxies(self):
        """A proxy's certificate must not do for commands."""
        try:
            self.command("tricord-proxy", "status")
        except RuntimeError as error:
            if "a certificate for role proxy is not authorized to call" in str(error):
                return
            raise
        raise RuntimeError("commands work with the certificate of a proxy")

    def callers(self, manifests):
        """A writer and a reader, who know Services by their names, and by a certificate if they have one."""
        authority = None
        if manifests.of_kind("Certificate"):
            authority = manifests.data("Secret", "tricord-web-tls")["ca.crt"].decode()
        # Half of the time for a step, so that the reason is told before that is over.
        common = (authority, self.options.limit / 2, self.cluster.problem)
        address = self.cluster.services.address
        writer = Writer(address("otlp-http", "tricord-ingester", "tricord"), *common)
        return writer, Reader(address("http", "tricord-proxy", "tricord"), *common, writer)

    def wait_for_rounds(self, count):
        """Waits until writer and reader have each done so many more."""
        wanted = {client: client.rounds + count for client in self.clients}
        self.cluster.wait_for(
            "data is written and read",
            lambda: all(client.rounds >= rounds for client, rounds in wanted.items()),
        )

    def tell(self):
        """Shows the last lines of every pod, for a story that went wrong."""
        for log in sorted(self.logs.glob("*.log")):
            lines = log.read_text(errors="replace").splitlines()
            print(f"--- {log.name}, {len(lines)} lines", *lines[-8:], sep="\n", file=sys.stderr)


def main():
    """Runs a story for each kustomization, all at once."""
    options = arguments()
    if INSIDE not in os.environ:
        return each_in_namespaces_of_its_own(options.kustomizations)
    mount("--types", "tmpfs", "tmpfs", FOLDER)
    story = Story(os.environ[INSIDE], options)
    try:
        story.run()
    except Exception as error:
        story.tell()
        if isinstance(error, (RuntimeError, TimeoutError)):
            sys.exit(f"{story.kustomization}: {error}")
        raise
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
