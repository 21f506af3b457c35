"""Sends each target so many requests a second, however slow the answers are.

Each request has a connection of its own, and is not repeated. At SIGTERM, it prints all results by name, as JSON.
"""

import argparse
import asyncio
import contextlib
import json
import signal
import time

Results = list[dict[str, float | bool | str]]


async def ask(options: argparse.Namespace, target: str, results: Results) -> None:
    began, is_ok, answer = time.time(), False, b""
    # A failure is the result.
    with contextlib.suppress(OSError, asyncio.IncompleteReadError):
        async with asyncio.timeout(options.patience):
            address, _, port = target.partition(":")
            reader, writer = await asyncio.open_connection(address, port)
            with contextlib.closing(writer):
                writer.write(f"GET / HTTP/1.1\r\nHost: {options.host}\r\n\r\n".encode())
                answer = await reader.readline()
                if b" 200 " in answer and options.end:
                    await reader.readuntil(options.end.encode())
                is_ok = b" 200 " in answer
    results.append({"began": began, "took": time.time() - began, "ok": is_ok, "answer": answer.decode().strip()})


async def main(options: argparse.Namespace) -> None:
    targets = dict(target.split("=") for target in options.targets)
    results: dict[str, Results] = {name: [] for name in targets}
    stopping, due = asyncio.Event(), time.monotonic()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    async with asyncio.TaskGroup() as requests:
        while not stopping.is_set():
            for name, target in targets.items():
                requests.create_task(ask(options, target, results[name]))
            due += 1 / options.rate
            await asyncio.sleep(due - time.monotonic())
    print(json.dumps(results))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rate", type=float)
    parser.add_argument("targets", nargs="+", metavar="NAME=ADDRESS:PORT")
    parser.add_argument("--host", default="shop")
    parser.add_argument("--patience", type=float, default=2, help="seconds")
    parser.add_argument("--end", help="the page's last words, which must arrive too")
    asyncio.run(main(parser.parse_args()))
