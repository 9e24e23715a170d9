"""An HTTP client that retries only what the manual tells clients to retry."""

import http.client
import json
import time
import urllib.error
import urllib.parse
import urllib.request
from dataclasses import dataclass
from typing import Any

from bench.rehearsal.report import TIMEOUT_S


@dataclass
class Client:
    url: str
    token: str
    retries: int = 0
    slowest_s: float = 0

    def send(
        self,
        path: str,
        body: bytes | None = None,
        content_type: str = "application/json",
        method: str | None = None,
    ) -> bytes:
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": content_type,
        }
        request = urllib.request.Request(self.url + path, body, headers, method=method)
        started = time.monotonic()

        while True:
            try:
                with urllib.request.urlopen(request, timeout=120) as response:
                    content = response.read()
                self.slowest_s = max(self.slowest_s, time.monotonic() - started)
                return content
            except urllib.error.HTTPError as error:
                problem = f"status {error.code}: {error.read()!r}"
                is_retryable = error.code == 503
            except (OSError, http.client.HTTPException) as error:
                problem = repr(error)
                is_retryable = True

            if not is_retryable or time.monotonic() - started > TIMEOUT_S:
                raise RuntimeError(f"{request.full_url}: {problem}")
            self.retries += 1
            time.sleep(0.25)

    def get(self, path: str, **parameters: object) -> Any:
        return json.loads(self.send(f"{path}?{urllib.parse.urlencode(parameters)}"))

    def query(self, expression: str, **parameters: object) -> list[dict[str, Any]]:
        response = self.get(
            "/api/v1/query", query=expression, partial_response="deny", **parameters
        )
        return response["data"]["result"]
