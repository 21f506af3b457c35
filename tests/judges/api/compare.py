#!/usr/bin/env python3
"""Sends the same requests to Kubernetes and to Kagero, and counts how many answers agree. `run` starts both.

Use throw-away clusters. Kubernetes needs kube-apiserver, kube-controller-manager and kube-scheduler, and no nodes: this
program plays their kubelets. Kagero needs three nodes and the image busybox:1.36. Needs PyYAML.

The verdicts, worst first: refuses (Kagero refuses what Kubernetes accepts), differs (both accept, with different
results), accepts (Kagero accepts what Kubernetes refuses), wording (both refuse with different codes, or a text for
people differs). Each difference must be in intended.py, and a whole run must agree on 98 % of the answers.

Null, a zero value and an absent field are three different answers. The fields of each manager are compared too.
Not compared: most texts of errors, and the values of UIDs, times and allocated addresses.
"""

import argparse
import collections
import sys
from pathlib import Path

import intended
from clusters import RUN, Server, created, discover, each, servers
from copies import copies
from custom_resources import custom, policies
from kinds import defaults, discovery, mistakes, updates
from options import requests
from stories import controllers
from verdicts import VERDICTS, results

PARTS = {
    part.__name__: part
    for part in (discovery, controllers, defaults, mistakes, updates, custom, policies, requests, copies)
}
# These run last and alone, in this order: their Nodes, ranges and quotas would disturb the other parts.
ALONE = ["copies", "updates"]
AGREEMENT_MIN = 0.98


def ask(options):
    servers.extend(map(Server, options.kubeconfigs))
    discover()
    try:
        for server in servers:
            server.namespace(RUN)
        each(lambda name: PARTS[name](options), [name for name in options.only if name not in ALONE], 3)
        for name in ALONE:
            if name in options.only:
                PARTS[name](options)
    finally:
        each(lambda item: item[0].send("DELETE", item[1]), created[::-1])


def report(options):
    rows = sorted(results, key=lambda row: (VERDICTS.index(row[1]), row))
    lines = [
        f"{verdict}\t{part}\t{name}\t{' '.join(detail.split())}".replace(RUN, "RUN")
        for part, verdict, name, detail in rows
        if verdict != "agree"
    ]
    if options.list:
        options.list.write_text("".join(f"{line}\n" for line in lines))
    counts = collections.Counter(row[:2] for row in rows)
    print(" " * 12 + "".join(f"{verdict:>9}" for verdict in VERDICTS))
    for part in sorted({row[0] for row in rows}):
        print(f"{part:12}" + "".join(f"{counts[part, verdict]:9}" for verdict in VERDICTS))
    names = [intended.name_of(line) for line in lines]
    for name, count in collections.Counter(filter(None, names)).most_common():
        print(f"{count:5} intended: {name}")
    failures = [line for line, name in zip(lines, names, strict=True) if not name]
    passed, agreeing = len(rows) - len(failures), len(rows) - len(lines)
    failures += [f"{name} is not on {intended.PAGE.name}" for name in intended.missing_from_page()]
    if set(options.only) == set(PARTS) and options.sample == 0 and agreeing < AGREEMENT_MIN * len(rows):
        failures.append(f"fewer than {AGREEMENT_MIN:.0%} of the answers agree")
    for failure in failures:
        print(f"FAILED: {failure}")
    print(f"{passed} passed, {len(failures)} failed; {agreeing} of {len(rows)} agree")
    return not failures


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kubeconfigs", nargs=2, help="of Kubernetes, then of Kagero")
    parser.add_argument("--sample", type=int, default=0, help="how many generated mistakes and updates; 0 for all")
    parser.add_argument("--seed", type=int, default=1, help="draws that sample, and the sequences of `copies`")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--list", type=Path, help="write all differences to this file, also the intended ones")
    options = parser.parse_args()
    ask(options)
    sys.exit(0 if report(options) else 1)


if __name__ == "__main__":
    main()
