from fastapi import FastAPI
from journal import CLIENT, note

import tenure
from tenure.integrations.fastapi import elected


async def work(term):
    note("start", term.token)
    while not await term.cancelled.wait(0.1):
        note("run", term.token)


app = FastAPI(lifespan=elected(tenure.aio.Client(**CLIENT).election("work", duration=4), work))
note("ready")
