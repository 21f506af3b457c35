"""compare.py DRIVER: compares Kagero's calls to the clouds with those of the clouds' own SDKs. Start it through `run`.

Kagero and an SDK each carry out every story against the fake clouds. Both must reach the story's outcome, and the SDK
must have sent each request that Kagero sent. Every variant of the enum `Call` must occur in such a request.
"""

import os
import re
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from against_moto import check_against_moto
from stories import STORIES, Story
from wire import Answer, Recorder, Request
from with_aws import SESSION, Aws, check_signature, endpoint
from with_azure import WITHOUT_SDK, Azure
from with_gcp import Gcp

CLIENTS = Path(__file__).parents[3] / "src/wire/cloud"


def outcome_of(result: Any) -> Any:
    """Reduces Kagero's messages to the words of stories.py."""
    if isinstance(result, dict) and "throttles" in result["error"]:
        return "throttled"
    for beginning, outcome in [
        ("Yes", "Yes"),
        ("NoCapacity(\"the account's quota", "quota"),
        ("NoCapacity", "capacity"),
    ]:
        if isinstance(result, list) and result and all(answer.startswith(beginning) for answer in result):
            return outcome
    return result


def check_story(recorder: Recorder, cloud: str, sdk: Any, story: Story, equal: Counter[str]) -> None:
    _, state, command, expected = story
    ours = recorder.reset(state)
    our_outcome = outcome_of(recorder.kagero.ask([cloud, *command]))
    theirs = recorder.reset(state)
    sdk.id()
    try:
        their_outcome = getattr(sdk, command[0])(*command[1:])
    except sdk.Error as error:
        their_outcome = sdk.outcome_of(error)
    faults = set()
    for request in ours:
        if request.headers.get("authorization", "").startswith("AWS4"):
            check_signature(request)
        similar = [other for other in theirs if urlsplit(other.url).path == urlsplit(request.url).path]
        if differences := min((request.differences(other) for other in similar or theirs), key=len):
            faults.add(f"{request.call}: {'; '.join(differences)}")
        else:
            equal[request.call] += 1
    assert not faults, "\n  ".join(sorted(faults))
    assert our_outcome == expected, f"Kagero concludes {our_outcome}"
    assert their_outcome == expected, f"the SDK concludes {their_outcome}"


def check_hosts(recorder: Recorder, service: str) -> None:
    """If a service of AWS does not answer, Kagero must have tried botocore's usual host, then its dual-stack host."""

    def backend(request: Request) -> Answer | None:
        if "/latest/" in request.url:
            status, headers, body = recorder.ask_fakes(request)
            return status, headers, body.replace("eu-west-1", region)
        return None if f"{service}." in request.url else (200, {}, "<DescribeInstancesResponse/>")

    recorder.backend = backend
    # Kagero does not recognise the registries of the European Sovereign Cloud.
    for partition in ["aws", "aws-cn", "aws-us-gov"] + ([] if service == "ecr" else ["aws-eusc"]):
        for region in SESSION.get_available_regions("ec2", partition):
            usual, dual_stack = endpoint(service, region), endpoint(service, region, True)
            commands = {
                "ecr": ["login", usual.replace("https://api", "1.dkr")],
                "secretsmanager": ["secret", f"aws://{region}/name"],
            }
            requests = recorder.reset({})
            recorder.kagero.ask(["aws", *commands.get(service, ["list"])])
            check_signature(requests[-1])
            tried = [request.url.rstrip("/") for request in requests if f"{service}." in request.url]
            assert tried == [*dict.fromkeys([usual, dual_stack])], f"{tried} in place of {usual}, {dual_stack}"


def all_calls() -> list[str]:
    variants = (CLIENTS / "calls.rs").read_text().split("enum Call {")[1].split("}")[0]
    return re.findall(r"^ +(\w+)", variants, re.MULTILINE)


def check_completeness(equal: Counter[str]) -> None:
    assert set(equal) == set(all_calls()), f"no equal request of an SDK for {sorted(set(all_calls()) ^ set(equal))}"
    files = [file for file in CLIENTS.rglob("*.rs") if "tests" not in str(file.relative_to(CLIENTS))]
    code = "".join(file.read_text() for file in files)
    reused = [call for call, count in Counter(re.findall(r"\bCall::(\w+)", code)).items() if count > 1]
    assert not reused, f"{reused}: each place that sends needs a variant of Call, and a story, of its own"
    assert len(re.findall(r"\.send\(\)|\.execute\(", code)) == 1, "only Web::exchange may send a request"


def main() -> int:
    assert "CLOSED_HOST" in os.environ, "start this through tests/judges/clouds/run"
    recorder = Recorder(sys.argv[1])
    equal: Counter[str] = Counter()
    tally: Counter[str] = Counter()

    def check(name: str, function: Callable[..., None], *arguments: Any) -> None:
        try:
            function(*arguments)
            tally["passed"] += 1
        except Exception as error:
            tally["failed"] += 1
            is_explained = isinstance(error, AssertionError) and error.args
            print(f"FAILED: {name}\n  {error if is_explained else traceback.format_exc(-3)}", flush=True)

    for cloud, sdk in {"aws": Aws(recorder), "azure": Azure(recorder), "gcp": Gcp(recorder)}.items():
        for story in STORIES[cloud]:
            check(f"{cloud}: {story[0]}", check_story, recorder, cloud, sdk, story, equal)
    check("every call is compared", check_completeness, equal)
    for service in ["ec2", "autoscaling", "ecr", "secretsmanager"]:
        check(f"aws: the hosts of {service}", check_hosts, recorder, service)
    check("aws: against moto", check_against_moto, recorder)
    print(
        f"{tally['passed']} passed, {tally['failed']} failed; {len(equal)} of {len(all_calls())} calls compared "
        f"({len(WITHOUT_SDK)} of them are in no SDK), in {equal.total()} requests"
    )
    return 1 if tally["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
