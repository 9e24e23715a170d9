"""A sender and a reader of numbered metrics, spans and log records, which go on while a cluster changes."""

import http.client
import json
import ssl
import threading
import time
import urllib.parse

# Each number goes to all of these, so that many shards take part in every request.
SHOPS = [f"shop-{n}" for n in range(8)]


class Client(threading.Thread):
    """Asks one Service again and again. What fails for now is asked again, as good senders and Grafana's users do."""

    PAUSE = 0.1
    # A Service may lead to a pod that has just lost its address, from which no reply comes.
    CONNECT_TIMEOUT = 3

    def __init__(self, address, authority, limit, problem):
        super().__init__(daemon=True)
        self.address, self.limit, self.problem = address, limit, problem
        self.tls = ssl.create_default_context(cadata=authority) if authority else None
        self.connection, self.stopping = None, threading.Event()
        self.rounds, self.repeated, self.slowest, self.why = 0, 0, 0.0, None

    def run(self):
        """Goes on until it is told to stop, or something fails for good."""
        try:
            while not self.stopping.is_set():
                self.round(self.rounds + 1)
                self.rounds += 1
                self.stopping.wait(self.PAUSE)
        except Exception as error:
            self.problem(f"{type(self).__name__}: {error}")

    def round(self, number):
        """What is done each time."""
        raise NotImplementedError

    def stop(self):
        """Ends after the round that is under way."""
        self.stopping.set()
        self.join()

    def ask(self, path, body=None):
        """The JSON of a good answer."""
        begun = time.monotonic()
        while True:
            status, text = self.ask_once(path, body)
            took = time.monotonic() - begun
            self.slowest = max(self.slowest, took)
            if status == 200:
                return json.loads(text or "{}")
            self.why = f"{path.split('?')[0]}: {status} {text[:300]}"
            if status not in (0, 429, 502, 503, 504) or took > self.limit:
                raise RuntimeError(f"{self.why}, after {took:.1f} s")
            self.repeated += 1
            time.sleep(0.2)

    def ask_once(self, path, body):
        """Status and text of one answer, or 0 and the reason. The connection is kept as long as it lasts."""
        try:
            if not self.connection:
                kind = http.client.HTTPSConnection if self.tls else http.client.HTTPConnection
                self.connection = kind(*self.address, timeout=self.CONNECT_TIMEOUT, **({"context": self.tls} if self.tls else {}))
            if not self.connection.sock:
                self.connection.connect()
                self.connection.sock.settimeout(self.limit)
            headers = {"Content-Type": "application/json"} if body else {}
            self.connection.request("POST" if body else "GET", path, body, headers)
            answer = self.connection.getresponse()
            return answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            self.connection = None
            return 0, repr(error)

    def summary(self):
        """What it did, in a line."""
        again = f", {self.repeated} repeated (the last: {self.why})" if self.repeated else ""
        return f"{type(self).__name__}: {self.rounds} rounds, slowest request {self.slowest:.1f} s{again}"


class Writer(Client):
    """Sends the numbers 1, 2, 3 and so on, each as a metric, a span and a log record of every shop. `rounds` is the
    last number of which all has been acknowledged."""

    def round(self, number):
        now = str(time.time_ns())
        value = {"asInt": str(number), "timeUnixNano": now}
        span = {"name": "sell", "spanId": f"{number:016x}", "startTimeUnixNano": now, "endTimeUnixNano": now}
        span["attributes"] = [{"key": "number", "value": {"intValue": str(number)}}]
        record = {"timeUnixNano": now, "body": {"stringValue": f"number {number}"}}
        self.send("metrics", "Metrics", lambda _: {"metrics": [{"name": "number", "gauge": {"dataPoints": [value]}}]})
        self.send("traces", "Spans", lambda shop: {"spans": [{**span, "traceId": f"{number:031x}{shop}"}]})
        self.send("logs", "Logs", lambda _: {"logRecords": [record]})

    def send(self, signal, kind, scoped):
        """Sends one request with something of every shop."""
        resources = []
        for nth, shop in enumerate(SHOPS):
            attributes = [{"key": "service.name", "value": {"stringValue": shop}}]
            resources.append({"resource": {"attributes": attributes}, f"scope{kind}": [scoped(nth)]})
        answer = self.ask(f"/v1/{signal}", json.dumps({f"resource{kind}": resources}))
        if answer.get("partialSuccess"):
            raise RuntimeError(f"{signal} were refused: {answer}")


class Reader(Client):
    """Counts what the writer has sent, in three languages. An answer may not lack what was acknowledged before."""

    def __init__(self, address, authority, limit, problem, writer):
        super().__init__(address, authority, limit, problem)
        self.writer = writer

    def round(self, number):
        sent = self.writer.rounds
        if not sent:
            return
        self.expect("PromQL", self.total("/api/v1/query", 'sum(count_over_time(number{job=~"shop-.+"}[1h]))'), sent)
        logs = 'sum(count_over_time({service_name=~"shop-.+"}[1h]))'
        self.expect("LogQL", self.total("/loki/api/v1/query", logs), sent)
        self.expect("TraceQL", len(self.traces(f"span.number = {sent}")), 1)

    def expect(self, language, found, numbers):
        """Compares a count with that of some numbers of every shop."""
        if found < numbers * len(SHOPS):
            raise RuntimeError(f"{language} finds {found} of {numbers * len(SHOPS)} that were acknowledged")

    def query(self, path, **parameters):
        """Asks for a whole answer: without this parameter it could lack shards, and say so."""
        return self.ask(f"{path}?{urllib.parse.urlencode(parameters | {'partial_response': 'deny'})}")

    def total(self, path, query):
        """The only number of an answer."""
        result = self.query(path, query=query)["data"]["result"]
        return int(float(result[0]["value"][1])) if result else 0

    def traces(self, condition):
        """The ids of the traces with such a span."""
        found = self.query("/tempo/api/search", q=f"{{ {condition} }}", limit=10_000)["traces"]
        return {trace["traceID"].zfill(32) for trace in found}

    def setting(self, name):
        """A setting of the proxy that answers."""
        return json.loads(self.query("/api/v1/status/config")["data"]["yaml"])["proxy"][name]

    def find_all(self):
        """Looks for every single thing that was acknowledged."""
        numbers = range(1, self.writer.rounds + 1)
        wanted = {(shop, number) for shop in SHOPS for number in numbers}
        series = self.query("/api/v1/query", query='number{job=~"shop-.+"}[1h]')["data"]["result"]
        samples = {(one["metric"]["job"], int(value)) for one in series for _, value in one["values"]}
        logs = self.query("/loki/api/v1/query_range", query='{service_name=~"shop-.+"}', limit=50_000)
        lines = set()
        for stream in logs["data"]["result"]:
            lines |= {(stream["stream"]["service_name"], int(line[1].split()[1])) for line in stream["values"]}
        # One search returns at most 10,000 traces.
        batches = [self.traces(f"span.number >= {first} && span.number < {first + 1000}") for first in numbers[::1000]]
        spans = {(SHOPS[int(trace[-1])], int(trace[:-1], 16)) for batch in batches for trace in batch}
        for name, found in (("samples", samples), ("log records", lines), ("spans", spans)):
            if lost := sorted(wanted - found):
                raise RuntimeError(f"{len(lost)} of {len(wanted)} {name} are lost, {lost[0]} the first")
