"""The differences that the comparison allows. The manual gives the reason for each."""

import re
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "deploy/docs/reference/kubernetes.md"

# A name on that page, and patterns for the lines `verdict TAB part TAB request TAB answers`.
INTENDED = {}


def name_of(line):
    return next((name for name, patterns in INTENDED.items() if any(re.match(p, line) for p in patterns)), None)


def missing_from_page():
    return [name for name in INTENDED if f"`{name}`" not in PAGE.read_text()]
