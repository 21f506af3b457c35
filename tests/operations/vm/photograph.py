"""photograph.py LINK FILE: saves the page of `kagero ui`, down to its machines, as a WebP picture."""

import io
import sys

from PIL import Image
from playwright.sync_api import sync_playwright

WIDTH, MARGIN = 1100, 12

with sync_playwright() as playwright:
    page = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--disable-lcd-text"]).new_page()
    page.set_viewport_size({"width": WIDTH, "height": 1400})
    page.goto(sys.argv[1])
    page.locator("#sites").wait_for()
    # The other parts arrive one by one.
    page.wait_for_timeout(8000)
    machines = page.locator("#machines").bounding_box()
    part = {"x": 0, "y": 0, "width": WIDTH, "height": machines["y"] + machines["height"] + MARGIN}
    Image.open(io.BytesIO(page.screenshot(clip=part, animations="disabled"))).save(sys.argv[2], quality=80)
