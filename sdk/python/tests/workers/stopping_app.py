"""A FastAPI application with a slow request. The variable WORK names the leader's work."""

import asyncio
import os
import threading
import time
from contextlib import suppress

from fastapi import FastAPI
from journal import CLIENT, note

import tenure
from tenure.integrations.fastapi import elected


async def returning(term):
    note("start", term.token)
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


async def threaded(term):
    cancelled = threading.Event()

    def step():
        note("start", term.token)
        cancelled.wait()
        time.sleep(2)
        note("finished", term.token)

    try:
        await asyncio.to_thread(step)
    finally:
        cancelled.set()


async def stuck(term):
    while True:
        await returning(term)


async def failing(term):
    note("start", term.token)
    raise ValueError


async def interrupted(term):
    note("start", term.token)
    raise asyncio.CancelledError


async def short(term):
    note("start", term.token)


election = tenure.aio.Client(**CLIENT).election("work", duration=os.environ["DURATION"], renew_every=0.2)
app = FastAPI(lifespan=elected(election, globals()[os.environ["WORK"]]))


@app.get("/slow")
async def slow():
    note("request")
    while not os.path.exists("respond"):
        await asyncio.sleep(0.05)
