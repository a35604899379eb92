import asyncio

from fastapi import FastAPI
from journal import CLIENT, note

import tenure
from tenure.integrations.fastapi import elected


async def work(lease):
    note("start", lease.token)
    while True:
        note("run", lease.token)
        await asyncio.sleep(0.1)


app = FastAPI(lifespan=elected(tenure.aio.Client(**CLIENT).election("work", duration=4), work))
note("ready")
