"""Consumes finished trips, and charges their riders."""

import json
import logging
import os
import threading
import time

import flask
import pika
from pika.adapters.blocking_connection import BlockingChannel
from runtime import execute, serve

QUEUE = "finished-trips"

app = flask.Flask("billing")
logging.getLogger("pika").setLevel(logging.CRITICAL)


def charge(
    channel: BlockingChannel,
    delivery: pika.spec.Basic.Deliver,
    _properties: pika.BasicProperties,
    body: bytes,
) -> None:
    # Acknowledge first, so that a failed message is dropped instead of redelivered.
    channel.basic_ack(delivery.delivery_tag)

    trip = json.loads(body)
    sql = "INSERT INTO charges (rider_id, cents) VALUES (%s, %s)"
    execute(sql, trip["rider"], trip["cents"])
    app.logger.info("charged rider %d", trip["rider"])


def consume() -> None:
    parameters = pika.URLParameters(os.environ["BROKER_URL"] + "?heartbeat=0")
    while True:
        try:
            with pika.BlockingConnection(parameters) as connection:
                channel = connection.channel()
                channel.queue_declare(QUEUE, durable=True)
                channel.basic_qos(prefetch_count=5)
                channel.basic_consume(QUEUE, charge)
                channel.start_consuming()
        except pika.exceptions.AMQPError:
            app.logger.exception("lost the connection to the broker")
            time.sleep(3)
        except Exception:
            app.logger.exception("cannot process message")


threading.Thread(target=consume, daemon=True).start()
serve(app)
