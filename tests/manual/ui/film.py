"""film.py PICTURE [ARGUMENT…]: runs `kagero demo`, and saves what its page shows as an animation."""

import base64
import io
import itertools
import os
import re
import subprocess
import sys
from typing import Any

from PIL import Image
from playwright.sync_api import Page, sync_playwright

# Seconds between frames. Few while no pod flies keep the file small.
FLIGHT_STEP, QUIET_STEP = 0.11, 0.9
# The film plays this much faster. Flights are slowed down as much, so that a small machine draws enough frames.
SPEED = 2
LAST_FRAME_MS = 3000
Frames = list[tuple[float, str]]


def film(page: Page, arguments: list[str]) -> Frames:
    frames: Frames = []
    step = QUIET_STEP
    session = page.context.new_cdp_session(page)

    def on_frame(frame: dict[str, Any]) -> None:
        taken = frame["metadata"]["timestamp"]
        if not frames or taken - frames[-1][0] >= step:
            frames.append((taken, frame["data"]))
        session.send("Page.screencastFrameAck", {"sessionId": frame["sessionId"]})

    session.on("Page.screencastFrame", on_frame)
    demo = subprocess.Popen([os.environ["KAGERO"], "demo", *arguments], stderr=subprocess.PIPE, text=True)
    for line in demo.stderr:
        print(line, end="")
        if link := re.search(r"live at (\S+)", line):
            page.goto(link[1], wait_until="commit")
            break
    else:
        sys.exit("the demo printed no link")
    page.wait_for_function("() => document.title.startsWith('No problems')", timeout=120_000)
    page.wait_for_function("() => !document.getAnimations().length")
    session.send("Animation.setPlaybackRate", {"playbackRate": 1 / SPEED})
    session.send("Page.startScreencast", {"format": "jpeg", "quality": 100})
    failures: list[str] = []
    page.on("requestfailed", lambda request: failures.append(request.failure))
    while "net::ERR_CONNECTION_REFUSED" not in failures and demo.poll() is None:
        step = FLIGHT_STEP if page.locator("#trails path").count() else QUIET_STEP
        page.wait_for_timeout(100)
    session.remove_listener("Page.screencastFrame", on_frame)
    session.send("Page.stopScreencast")
    print(demo.stderr.read(), end="")
    if demo.wait() != 0:
        sys.exit("the demo failed; the picture stays as it was")
    return frames


def save(frames: Frames, path: str) -> None:
    first, *rest = (Image.open(io.BytesIO(base64.b64decode(data))).convert("RGB") for _, data in frames)
    times = [round((end - start) * 1000 / SPEED) for (start, _), (end, _) in itertools.pairwise(frames)]
    first.save(path, append_images=rest, duration=[*times, LAST_FRAME_MS], quality=85, method=4, minimize_size=True)
    print(f"wrote {path}: {len(frames)} frames, {os.path.getsize(path) // 1000} KB")


with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--disable-lcd-text"])
    tab = browser.new_page(viewport={"width": 1200, "height": 796}, color_scheme="dark")
    save(film(tab, sys.argv[2:]), sys.argv[1])
