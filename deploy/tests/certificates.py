"""Stands in for cert-manager: creates the Secrets of Certificates, valid for a day."""

import subprocess
import tempfile
from pathlib import Path

USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
# The kinds of subject alternative names in OpenSSL and in cert-manager.
NAMES = {"DNS": "dnsNames", "IP": "ipAddresses", "URI": "uris"}


def issue(objects: list[dict]) -> list[dict]:
    """Returns a Secret for each Certificate among `objects`."""
    issuers = {
        item["metadata"]["name"]: item["spec"]
        for item in objects
        if item["kind"] == "Issuer"
    }
    specs = [item["spec"] for item in objects if item["kind"] == "Certificate"]
    # Authorities come first, because they sign the others.
    specs.sort(key=lambda spec: not spec.get("isCA"))

    secrets = []
    with tempfile.TemporaryDirectory() as folder:
        for spec in specs:
            authority = issuers[spec["issuerRef"]["name"]].get("ca", {})
            files = sign(spec, Path(folder), authority.get("secretName"))
            data = {name: path.read_text() for name, path in files.items()}
            secrets.append(secret(spec["secretName"], data))
    return secrets


def secret(name: str, data: dict[str, str]) -> dict:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name},
        "stringData": data,
    }


def sign(spec: dict, folder: Path, authority: str | None) -> dict[str, Path]:
    """Writes the files of one Secret. `authority` names the signer's Secret."""
    name = spec["secretName"]
    files = {"tls.crt": folder / f"{name}.crt", "tls.key": folder / f"{name}.key"}
    command = ["openssl", "req", "-x509", "-nodes", "-days", "1"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-subj", f"/CN={spec.get('commonName', '')}"]
    command += ["-out", files["tls.crt"], "-keyout", files["tls.key"]]

    names = [
        f"{kind}:{one}" for kind, key in NAMES.items() for one in spec.get(key, [])
    ]
    if names:
        command += ["-addext", f"subjectAltName={','.join(names)}"]
    if usages := [USAGES[one] for one in spec.get("usages", []) if one in USAGES]:
        command += ["-addext", f"extendedKeyUsage={','.join(usages)}"]
    if authority:
        command += ["-addext", "basicConstraints=critical,CA:FALSE"]
        command += ["-CA", folder / f"{authority}.crt"]
        command += ["-CAkey", folder / f"{authority}.key"]

    subprocess.run(command, check=True, capture_output=True)
    return files | {"ca.crt": folder / f"{authority or name}.crt"}
