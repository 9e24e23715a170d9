"""Checks the SBOM, the notices, the chart and the shared libraries that deploy/packages/make.sh has packaged.

Usage: package_contents.py BINARY DIST
"""

import json
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import yaml
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

# One component of each origin, and a part of its license text.
EXPECTED_NOTICES = {
    "tokio": "Tokio Contributors",
    "rdkafka-sys": "Federico Giraud",
    "ring": "Brian Smith",
    "RocksDB": "The LevelDB Authors",
    "Zstandard": "Meta Platforms",
    "jemalloc": "Jason Evans",
    "librdkafka": "Dave Gamble and cJSON contributors",
    "tzdata": "public domain",
    "Rust standard library": "The Rust Project Developers",
    "GCC runtime libraries": "GCC RUNTIME LIBRARY EXCEPTION",
    "@fontsource-variable/inter": "The Inter Project Authors",
}
# A procedural macro, a dependency of build scripts, a test library, and a crate for another platform.
UNLINKED_CRATES = {"serde_derive", "bindgen", "proptest", "windows-sys"}
# The libraries that docs/start/install.md requires.
SYSTEM_LIBRARY = re.compile(r"(ld-linux.*|lib(c|m|gcc_s|stdc\+\+|ssl|crypto))\.so\.\d+")


def check_sbom_and_notices(dist: Path, version: str, commit: str) -> None:
    text = next(dist.glob("*.cdx.json")).read_text(encoding="utf-8")
    error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(text)
    assert error is None, error

    sbom = json.loads(text)
    application = sbom["metadata"]["component"]
    assert application["version"] == version, application
    assert {"name": "tricord:commit", "value": commit} in application["properties"], (
        application
    )

    names = {component["name"] for component in sbom["components"]}
    assert names >= EXPECTED_NOTICES.keys(), EXPECTED_NOTICES.keys() - names
    assert names.isdisjoint(UNLINKED_CRATES), names & UNLINKED_CRATES

    references = {component["bom-ref"] for component in sbom["components"]}
    dependencies = {
        child for entry in sbom["dependencies"] for child in entry["dependsOn"]
    }
    assert dependencies == references, dependencies ^ references

    notices = next(dist.glob("*.notices.txt")).read_text(encoding="utf-8")
    sections = [section.partition("\n\n") for section in notices.split("=" * 80)[1:]]
    for name, excerpt in EXPECTED_NOTICES.items():
        texts = [body for heading, _, body in sections if f"\n{name} " in heading]
        assert any(excerpt in body for body in texts), f"{name} lacks {excerpt!r}"


def check_chart(dist: Path, version: str, commit: str) -> None:
    with tarfile.open(dist / f"tricord-chart-{version}.tgz") as archive:
        chart = yaml.safe_load(archive.extractfile("tricord/Chart.yaml"))
    assert chart["appVersion"] == version, chart
    assert chart["annotations"]["org.opencontainers.image.revision"] == commit, chart


def check_shared_libraries(binary: str) -> None:
    dynamic = subprocess.check_output(["readelf", "--dynamic", binary], text=True)
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", dynamic)
    assert libraries and all(map(SYSTEM_LIBRARY.fullmatch, libraries)), libraries
    assert "RPATH" not in dynamic and "RUNPATH" not in dynamic, dynamic


def main() -> None:
    binary = sys.argv[1]
    dist = Path(sys.argv[2])
    version_line = subprocess.check_output([binary, "--version"], text=True)
    _, version, commit = re.sub("[()]", "", version_line).split()

    check_sbom_and_notices(dist, version, commit)
    check_chart(dist, version, commit)
    check_shared_libraries(binary)


if __name__ == "__main__":
    main()
