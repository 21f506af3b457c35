"""visits.py RATE NAME=ADDRESS:PORT…: sends each target so many requests a second, however slow the answers are.

Each request has a connection of its own, and is not repeated. At SIGTERM, it prints all results by name, as JSON.
"""

import asyncio
import contextlib
import json
import signal
import sys
import time

PATIENCE_SECONDS = 2

Results = list[dict[str, float | bool]]


async def ask(target: str, results: Results) -> None:
    began, is_ok = time.time(), False
    # A failure is the result.
    with contextlib.suppress(OSError):
        async with asyncio.timeout(PATIENCE_SECONDS):
            address, _, port = target.partition(":")
            reader, writer = await asyncio.open_connection(address, port)
            with contextlib.closing(writer):
                writer.write(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
                is_ok = b" 200 " in await reader.read(4096)
    results.append({"began": began, "took": time.time() - began, "ok": is_ok})


async def main(rate: float, targets: dict[str, str]) -> None:
    results: dict[str, Results] = {name: [] for name in targets}
    stopping, due = asyncio.Event(), time.monotonic()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with asyncio.TaskGroup() as requests:
        while not stopping.is_set():
            for name, target in targets.items():
                requests.create_task(ask(target, results[name]))
            due += 1 / rate
            await asyncio.sleep(due - time.monotonic())
    print(json.dumps(results))


if __name__ == "__main__":
    asyncio.run(main(float(sys.argv[1]), dict(argument.split("=") for argument in sys.argv[2:])))
