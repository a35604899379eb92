import asyncio
import tenure
from fastapi import FastAPI
from tenure.integrations.fastapi import elected


async def poll(lease):
    while True:
        await asyncio.sleep(60)


app = FastAPI(lifespan=elected(tenure.aio.Client().election("poller"), poll))
