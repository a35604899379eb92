import asyncio
import tenure


async def main():
    async with tenure.aio.Client() as client:
        try:
            async with client.lease("import", duration=3):
                await client.revoke("import")  # An operator could do this.
                await asyncio.sleep(3600)
        except tenure.LeaseLost as error:
            print(error.reason)


asyncio.run(main())
