import asyncio
import os
import signal
import tenure


async def work(term):
    while not await term.cancelled.wait(0.5):
        await term.to_thread(print, "working with token", term.token, flush=True)


async def main():
    shutdown = asyncio.Event()
    for number in signal.SIGTERM, signal.SIGINT:
        asyncio.get_running_loop().add_signal_handler(number, shutdown.set)
    async with tenure.aio.Client() as client:
        try:
            await client.election("scheduler").run_until(shutdown, work)
        except tenure.StillRunning:
            os._exit(1)  # asyncio.run would wait for the stuck task.


asyncio.run(main())
