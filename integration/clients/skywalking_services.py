"""Runs two HTTP services with the SkyWalking agent until standard input is closed.

`shop` requests its own page several times per second. The page calls `stock`, which runs in a child process,
starts a thread that fails, and logs a line. The agent reads its address, token and reporting
periods from the environment.
"""

import contextlib
import http.client
import logging
import os
import select
import subprocess
import sys
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer

from skywalking import config
from skywalking.agent import agent
from skywalking.decorators import runnable, trace
from skywalking.meter.histogram import Histogram


class StockHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@trace(op="render")
def render():
    raise ValueError("no template")


class ShopHandler(StockHandler):
    stock_port = None

    def do_GET(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.open(f"http://127.0.0.1:{self.stock_port}/reserve").close()

        @runnable(op="send receipt")
        def send_receipt():
            with contextlib.suppress(ValueError):
                render()

        thread = threading.Thread(target=send_receipt)
        thread.start()
        thread.join()
        logging.getLogger("orders").warning("stock is low")
        super().do_GET()


def start_service(name, handler):
    """Starts the agent and an HTTP server, and returns the server's port."""
    config.init(
        agent_name=name,
        agent_instance_name=f"{name}-1",
        agent_instance_properties_json='{"service.version": "1.4.0"}',
        agent_logging_level="WARNING",
        agent_log_reporter_layout="%(message)s TID:%(tid)s",
        agent_disable_plugins=["(?!sw_http_server|sw_urllib_request).*"],
    )
    agent.start()
    server = HTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def run_stock():
    print(start_service("stock", StockHandler), flush=True)
    sys.stdin.read()


def run_shop():
    # `stock` has a standard input of its own, so that it outlives the last request from `shop`.
    with subprocess.Popen(
        [sys.executable, __file__, "stock"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as stock:
        port = start_service("shop", ShopHandler)
        ShopHandler.stock_port = int(stock.stdout.readline())
        order_value = Histogram.Builder(
            "order_value", [10, 20, 40], tags=[("currency", "EUR")]
        ).build()
        for value in (5, 15, 15, 30):
            order_value.add_value(value)
        while not select.select([sys.stdin], [], [], 0.3)[0]:
            # The agent does not instrument http.client, so the trace starts in the server.
            with contextlib.closing(
                http.client.HTTPConnection("127.0.0.1", port)
            ) as connection:
                connection.request("GET", "/checkout")
                connection.getresponse().read()


if __name__ == "__main__":
    try:
        (run_stock if sys.argv[1:] == ["stock"] else run_shop)()
    except Exception:
        logging.getLogger(__name__).exception("service failed")
    # The agent's exit handler waits for its queues, which never drain if the backend has stopped.
    os._exit(0)
