"""Delta debugging (Zeller and Hildebrandt, 2002) for lists whose trials take minutes, and run side by side."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor


def shrink[T](items: list[T], trial: Callable[[list[T]], list[T] | None], jobs: int, seconds: float) -> list[T]:
    """`trial` returns the part of a list that it needed to fail, or None. No round begins after `seconds`.

    If the time suffices, no single item of the result can be left out.
    """
    deadline, parts = time.monotonic() + seconds, max(2, jobs)
    with ThreadPoolExecutor(jobs) as pool:
        while len(items) > 1 and time.monotonic() < deadline:
            parts = min(parts, len(items))
            cuts = [range(len(items) * at // parts, len(items) * (at + 1) // parts) for at in range(parts)]
            results = list(pool.map(trial, [without(items, [cut]) for cut in cuts]))
            needless = [cut for cut, result in zip(cuts, results, strict=True) if result is not None]
            if len(needless) > 1:
                results.append(trial(without(items, needless)))
            if needless:
                items = min((it for it in results if it is not None), key=len)
            elif parts == len(items):
                break
            else:
                parts *= 2
    return items


def without[T](items: list[T], cuts: list[range]) -> list[T]:
    return [item for at, item in enumerate(items) if not any(at in cut for cut in cuts)]
