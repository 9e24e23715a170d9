"""Reports how full the stations are."""

import flask
from runtime import DEFECT, apply_defects, execute, serve

app = flask.Flask("stations")


def count_bikes(station: int) -> int:
    return execute("SELECT bikes FROM inventory WHERE dock_id = %s", station)[0][0]


@app.get("/stations/<int:station>")
def get_station(station: int) -> dict[str, float]:
    apply_defects()

    rows = execute("SELECT capacity FROM docks WHERE id = %s", station)
    if not rows:
        app.logger.info("unknown station %d", station)
        flask.abort(404)

    return {"occupancy": count_bikes(station) / rows[0][0]}


@app.get("/zones/<int:zone>")
def get_zone(zone: int) -> list[int]:
    apply_defects()

    if DEFECT == "n-plus-one":
        rows = execute("SELECT id FROM docks WHERE zone = %s", zone)
        return [count_bikes(station) for (station,) in rows]

    sql = "SELECT bikes FROM docks JOIN inventory ON dock_id = id WHERE zone = %s"
    return [bikes for (bikes,) in execute(sql, zone)]


serve(app)
