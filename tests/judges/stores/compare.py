"""Runs the story with each store, and compares each recorded request with the SDK's. See `run`."""

import socket
import sys
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from node import check_says, running, save_and_restore, until
from stores import BUCKET, S3, Azure, Google, MinIO, Store, kind_of
from wire import Answer, Recorder, Request

tally: Counter[str] = Counter()
# Gives the SDK the answer that Kagero got.
replay = Recorder(lambda _: Answer(500))


@contextmanager
def test(store: Store, name: str) -> Iterator[None]:
    try:
        yield
        tally["passed"] += 1
    except Exception:
        print(f"FAILED: {type(store).__name__}: {name}\n{traceback.format_exc(-2)}", flush=True)
        tally["failed"] += 1


def without(request: Request, header: str) -> Request:
    return replace(request, headers={name: value for name, value in request.headers.items() if name != header})


def bad_day(store: Store) -> Recorder:
    """Throttles the first call of each kind, refuses a volume's first part, and lists one object on a page."""
    seen: set[str] = set()

    def answer(request: Request) -> Answer:
        kind = kind_of(request)
        if kind not in seen:
            seen.add(kind)
            return Answer(429 if store.scheme == "gs" else 503)
        if kind == "part" and "/volumes/" in request.path and "refusal" not in seen:
            seen.add("refusal")
            return Answer(403)
        if kind in ("list", "next page"):
            request = replace(request, target=f"{request.target}&{store.page_size}=1")
            request.headers = request.headers | {"authorization": store.authorization(request)}
        return store.forward(request)

    return Recorder(answer)


def differences(store: Store, request: Request, reference: Request) -> dict[str, str]:
    ours = request.facts() | {"signature": request.headers["authorization"]}
    theirs = reference.facts() | {"signature": store.authorization(request)}
    names = [name for name in ours | theirs if ours.get(name) != theirs.get(name) and name not in store.intended]
    return {name: f"Kagero {ours.get(name)}; SDK {theirs.get(name)}" for name in names}


def compare(store: Store, request: Request, answer: Answer) -> None:
    replay.answer, replay.calls = lambda _: answer, []
    store.call(replay.url, request)
    ((reference, _),) = replay.calls
    found = differences(store, request, reference)
    assert not found, f"{request.method} {request.target}: {found}"
    # The comparison must be able to fail.
    forged = replace(request, headers=request.headers | {"authorization": request.headers["authorization"] + "0"})
    assert "signature" in differences(store, forged, reference)
    if request.method in ("PUT", "POST"):
        assert "content-length" in differences(store, without(request, "content-length"), reference)
    tally["requests"] += 1


def judge(store: Store) -> None:
    recorder, url = bad_day(store), f"{store.scheme}://{BUCKET}"
    with test(store, "save and restore"):
        save_and_restore(f"{url}/a/cluster", store.variables(recorder.url))
    with test(store, "the check at the start"):
        check_says(f"{url}/checked", store.variables(recorder.url), "passes")
    # Only the store's own answers have headers.
    calls = [(request, answer) for request, answer in recorder.calls if answer.headers]
    aborted = {request.query["uploadId"] for request, _ in calls if kind_of(request) == "abort"}
    for kind in sorted(store.kinds | {kind_of(request) for request, _ in calls}):
        with test(store, kind):
            of_kind = [call for call in calls if kind_of(call[0]) == kind]
            assert of_kind, "the story made no such call"
            for request, answer in of_kind:
                # moto answers 500 to a part that its upload's abort has overtaken, and an SDK would repeat that.
                is_late = answer.status == 500 and request.query.get("uploadId") in aborted
                tally["late"] += is_late
                compare(store, request, next(a for _, a in of_kind if a.status < 300) if is_late else answer)


def judge_flaws(store: S3) -> None:
    ignoring = Recorder(lambda request: store.forward(without(request, "if-none-match")))
    refusing = Recorder(lambda request: Answer(501) if "if-none-match" in request.headers else store.forward(request))
    flaws = {
        "no conditional writes": store.variables(ignoring.url),
        "refuses If-None-Match": store.variables(refusing.url),
        "set AWS_REGION": store.variables(Recorder(lambda _: Answer(301)).url),
        "set AWS_ALLOW_HTTP": store.variables(ignoring.url) | {"AWS_ALLOW_HTTP": "false"},
    }
    for number, (expected, variables) in enumerate(flaws.items()):
        with test(store, expected):
            check_says(f"s3://{BUCKET}/flaw-{number}", variables, expected)


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def serve_and_judge(store: Store) -> None:
    with running(store.command.split(), store.server_variables):
        until("the store", lambda: is_listening(store.port))
        store.create_bucket()
        judge(store)
        if type(store) is S3:
            judge_flaws(store)


for maker in (S3, MinIO, Google, Azure):
    if "".join(sys.argv[1:]) in maker.__name__:
        serve_and_judge(maker())
print(f"{tally['late']} parts came after their abort")
print(f"{tally['passed']} passed, {tally['failed']} failed; {tally['requests']} requests are the same as the SDKs'")
sys.exit(int(tally["failed"] > 0 or not tally["passed"]))
