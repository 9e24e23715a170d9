"""Prices a trip with the distance from an external routing API."""

import os

import flask
import requests
from runtime import apply_defects, serve

app = flask.Flask("fares")


@app.get("/quote/<int:station>")
def get_quote(station: int) -> str:
    apply_defects()

    url = f"{os.environ['ROUTING_URL']}/v1/distance"
    response = requests.get(url, params={"origin": station}, timeout=2.5)
    response.raise_for_status()

    cents = 100 + response.json()["meters"] // 20
    app.logger.info("quoted %d cents from station %d", cents, station)
    return str(cents)


serve(app)
