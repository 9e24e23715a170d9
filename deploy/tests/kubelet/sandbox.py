"""The walls around a pod: its network with an address of its own, its files, and its processes' user and rights."""

import os
import shutil
import subprocess
import time
from pathlib import Path

from . import image as images
from .manifests import quantity


def run(*command):
    """Runs a command that must succeed."""
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr.strip()}")


def mount(*arguments):
    """Mounts something in this test's own tree."""
    run("mount", *arguments)


class Network:
    """One bridge, to which all pods are joined. The test itself stands on it, as a node does."""

    NODE = "10.244.0.1"

    def __init__(self):
        run("ip", "link", "set", "lo", "up")
        # Without its own MAC address, a bridge takes that of a pod, and drops traffic when the pod is replaced.
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{self.NODE}/16", "dev", "pods")
        run("ip", "link", "set", "pods", "up")

    @staticmethod
    def join(name, number):
        """Makes a pod's network and returns its address, which no pod before it had."""
        address = f"10.244.{1 + number // 250}.{1 + number % 250}"
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"pod{number}", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "link", "set", f"pod{number}", "master", "pods", "up")
        run("ip", "-n", name, "address", "add", f"{address}/16", "dev", "eth0")
        run("ip", "-n", name, "link", "set", "eth0", "up")
        run("ip", "-n", name, "link", "set", "lo", "up")
        run("ip", "-n", name, "route", "add", "default", "via", Network.NODE)
        return address

    @staticmethod
    def leave(name, number):
        """Takes the network away."""
        run("ip", "link", "delete", f"pod{number}")
        run("ip", "netns", "delete", name)


class Files:
    """A pod's volumes, and the file tree that its container sees."""

    def __init__(self, folder, pod, manifests, claims):
        self.folder, self.spec, self.manifests = folder, pod["spec"], manifests
        self.group = self.spec.get("securityContext", {}).get("fsGroup")
        self.volumes = {}
        for said in self.spec.get("volumes", []):
            self.volumes[said["name"]] = self.volume(said)
        self.volumes |= claims
        for claim in claims.values():
            self.hand_over(claim)

    def volume(self, said):
        """Makes a volume that lives as long as the pod."""
        path = self.folder / "volumes" / said["name"]
        path.mkdir(parents=True)
        if "emptyDir" in said:
            size = int(quantity((said["emptyDir"] or {}).get("sizeLimit", 0)))
            mount("--types", "tmpfs", "--options", f"mode=777,size={size}", "tmpfs", path)
            self.hand_over(path)
        elif "configMap" in said:
            self.write(path, said["configMap"], "ConfigMap", said["configMap"]["name"])
        elif "secret" in said:
            self.write(path, said["secret"], "Secret", said["secret"]["secretName"])
        else:
            raise ValueError(f"this test does not know the kind of volume {said}")
        return path

    def write(self, path, said, kind, name):
        """Puts keys into files, which are links to a folder that can be changed at once, as the kubelet does."""
        data = self.manifests.data(kind, name, said.get("optional", False))
        items = said.get("items") or [{"key": key, "path": key} for key in data]
        (path / "..1").mkdir()
        (path / "..data").symlink_to("..1")
        for item in items:
            target = path / "..1" / item["path"]
            target.write_bytes(data[item["key"]])
            mode = item.get("mode", said.get("defaultMode", 0o644))
            target.chmod(mode | (0o440 if self.group else 0))
            if self.group:
                os.chown(target, 0, self.group)
            (path / item["path"]).symlink_to(f"..data/{item['path']}")

    def hand_over(self, path):
        """Gives a volume to the pod's group, which is all that lets a user other than root write to it."""
        if self.group:
            os.chown(path, 0, self.group)
            path.chmod(0o2775 | (path.stat().st_mode & 0o777))

    def tree(self, container, image, build, names):
        """Makes the container's root folder: the image, its volumes, and nothing else that can be written."""
        root = self.folder / "root"
        root.mkdir(parents=True)
        mount("--types", "tmpfs", "--options", "mode=755", "tmpfs", root)
        images.lay_out(root, image, build, mount)
        mount("--options", "bind,ro", names, root / "etc/names")
        self.system(root, container.get("resources", {}).get("limits", {}).get("memory"))
        mounts = container.get("volumeMounts", [])
        for said in mounts:
            source = self.volumes[said["name"]] / said.get("subPath", "")
            place = root / said["mountPath"].lstrip("/")
            if source.is_dir():
                place.mkdir(parents=True, exist_ok=True)
            else:
                place.parent.mkdir(parents=True, exist_ok=True)
                run("touch", place)
        if container.get("securityContext", {}).get("readOnlyRootFilesystem"):
            mount("--options", "remount,bind,ro", root)
        for said in mounts:
            source = self.volumes[said["name"]] / said.get("subPath", "")
            options = "bind,ro" if said.get("readOnly") else "bind"
            mount("--options", options, source, root / said["mountPath"].lstrip("/"))
        return root

    @staticmethod
    def system(root, memory):
        """`/sys` and `/dev/shm`. The memory limit can be read there as in a container; nothing enforces it."""
        (root / "dev/shm").mkdir()
        mount("--types", "tmpfs", "--options", "mode=1777,size=64m", "tmpfs", root / "dev/shm")
        mount("--types", "sysfs", "--options", "ro", "sysfs", root / "sys")
        cgroup = root / "sys/fs/cgroup"
        mount("--types", "tmpfs", "--options", "mode=755", "tmpfs", cgroup)
        # Not by this process: a child that another thread starts meanwhile would keep the file open, and the mount busy.
        run("sh", "-c", 'echo "$1" > "$2"', "sh", str(int(quantity(memory)) if memory else "max"), cgroup / "memory.max")
        mount("--options", "remount,ro", cgroup)

    def remove(self):
        """Takes away all but the claims."""
        root = self.folder / "root"
        if root.exists():
            run("umount", "--recursive", root)
        for path in (self.folder / "volumes").glob("*"):
            if path.is_mount():
                run("umount", path)
        shutil.rmtree(self.folder)


def identity(pod, container, image):
    """The user and the group of a container's processes, and their further groups."""
    said = {**pod["spec"].get("securityContext", {}), **container.get("securityContext", {})}
    user, group = (int(number) for number in (image.user + ":0").split(":")[:2])
    user, group = said.get("runAsUser", user), said.get("runAsGroup", group)
    if said.get("runAsNonRoot") and user == 0:
        raise ValueError("the container would run as root, and runAsNonRoot forbids that")
    return user, group, [said["fsGroup"]] if "fsGroup" in said else []


class Process:
    """A container's first process, and with it all others."""

    def __init__(self, pod, root, identified, workdir, argv, environment, log):
        name = pod["metadata"]["name"]
        user, group, groups = identified
        walls = ["nsenter", f"--net=/run/netns/{name}"]
        walls += ["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
        walls += [f"--root={root}", f"--wd={workdir}", "sh", "-ec", 'hostname "$0"; exec "$@"', name]
        rights = ["setpriv", f"--reuid={user}", f"--regid={group}", "--no-new-privs"]
        rights += ["--groups=" + ",".join(map(str, groups)) if groups else "--clear-groups"]
        rights += ["--bounding-set=-all", "--inh-caps=-all", "--"]
        self.rights, self.options = rights, {"env": environment, "stdin": subprocess.DEVNULL}
        self.outer = subprocess.Popen(walls + rights + argv, **self.options, stdout=log, stderr=log)

    def exit_code(self):
        """The exit code, or none while it runs; below 0 is a signal."""
        return self.outer.poll()

    def signal(self, number):
        """Sends a signal to the container's first process, which is not the one that was started here."""
        if first := self.first():
            os.kill(first, number)

    def first(self):
        """The number of the container's first process; none once it has ended."""
        pid = self.outer.pid
        children = Path(f"/proc/{pid}/task/{pid}/children")
        while self.outer.poll() is None:
            if inner := children.read_text().split():
                return int(inner[0])
            time.sleep(0.01)
        return None

    def execute(self, argv, limit):
        """Runs another command beside it, as `kubectl exec` does, and returns what it prints."""
        inside = ["nsenter", f"--target={self.first()}", "--all", "--root", "--wd"]
        done = subprocess.run(
            [*inside, *self.rights, *argv], **self.options, capture_output=True, text=True, timeout=limit, check=False
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(argv)}: {done.stderr.strip()}")
        return done.stdout

    def kill(self):
        """Ends the container's processes without asking, if they still run."""
        self.outer.kill()
        self.outer.wait()
