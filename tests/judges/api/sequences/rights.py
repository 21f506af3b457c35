"""Gives random roles and bindings to a real kube-apiserver and to Kagero, and compares what both allow. Then lets Kagero refuse every
verb of every resource, and runs the command that each refusal names.

Called by `run rights`, which starts both.
"""

import argparse
import itertools
import json
import os
import random
import subprocess
import sys
import tempfile
import time

import compare

RBAC = "rbac.authorization.k8s.io"
NAMESPACES = ["shop", "bank"]
QUESTIONS_OF_A_POLICY = 100
WAIT_SECONDS = 30
CURE = ". To allow it: "

# Few values, so that rules and requests often match. Some of them only look like a pattern.
VERBS = ["get", "list", "create", "GET", "*"]
GROUPS = ["", "apps", "*"]
RESOURCES = ["pods", "deployments", "pods/log", "deployments/scale", "*/scale", "pods/*", "*/*", "pod*", "pods/", "*/", "*",
             "/log", "", "pods/log/a", "*/log/a", "pods//log"]
NAMES = ["a", "b", "*", ""]
PATHS = ["/a", "/a/", "/a/b", "/ab", "/a*", "/a/*", "/a/**", "/*/b", "*"]
METHODS = {"create": "POST", "update": "PUT", "patch": "PATCH", "delete": "DELETE", "deletecollection": "DELETE"}


def some(chance, words):
    return chance.sample(words, chance.randint(1, 3))


def rule(chance, namespace):
    verbs = {"verbs": some(chance, VERBS)}
    if not namespace and chance.random() < 0.3:
        return verbs | {"nonResourceURLs": some(chance, PATHS)}
    names = {"resourceNames": some(chance, NAMES)} if chance.random() < 0.3 else {}
    return verbs | names | {"apiGroups": some(chance, GROUPS), "resources": some(chance, RESOURCES)}


def subject(chance, people, namespace):
    made = {"kind": chance.choice(["User", "Group", "ServiceAccount"]), "name": chance.choice(people)}
    if made["kind"] == "ServiceAccount" and (not namespace or chance.random() < 0.5):
        made["namespace"] = chance.choice(NAMESPACES)
    return made


def scoped(kind, namespace):
    return kind if namespace else "Cluster" + kind


def role(namespace, name, rules):
    return {"kind": scoped("Role", namespace), "metadata": {"namespace": namespace, "name": name}, "rules": rules}


def binding(namespace, name, role_namespace, role_name, subjects):
    return {"kind": scoped("RoleBinding", namespace), "metadata": {"namespace": namespace, "name": name}, "subjects": subjects,
            "roleRef": {"apiGroup": RBAC, "kind": scoped("Role", role_namespace), "name": role_name}}


def policy(chance, names):
    """Roles, bindings, users, groups and ServiceAccounts all have the same names, so it shows if one is taken for another."""
    for namespace in ["", *NAMESPACES]:
        for name in names:
            if chance.random() < 0.9:
                yield role(namespace, name, [rule(chance, namespace) for _ in range(chance.randint(0, 6))])
            subjects = [subject(chance, names, namespace) for _ in range(chance.randint(0, 4))]
            yield binding(namespace, name, chance.choice(["", namespace]), chance.choice(names), subjects)


def question(chance, names):
    prefix = chance.choice(["", f"system:serviceaccount:{chance.choice(NAMESPACES)}:"])
    who = {"user": prefix + chance.choice(names), "groups": chance.sample(names, chance.randint(0, 2))}
    if chance.random() < 0.2:
        return who | {"nonResourceAttributes": {"verb": chance.choice(VERBS), "path": chance.choice(PATHS)}}
    # Programs also write the subresource into `resource`, so the text is divided at any of its slashes, or at none.
    parts = chance.choice(RESOURCES).split("/")
    cut = chance.randint(1, len(parts))
    resource, subresource = "/".join(parts[:cut]), "/".join(parts[cut:])
    return who | {"resourceAttributes": {"verb": chance.choice(VERBS), "group": chance.choice(GROUPS), "resource": resource,
                  "subresource": subresource, "name": chance.choice(NAMES), "namespace": chance.choice(["", *NAMESPACES])}}


def create(server, version, made):
    namespace = made.get("metadata", {}).get("namespace")
    path = collection(version, made["kind"].lower() + "s", namespace)
    code, answer = server.send("POST", path, body={"apiVersion": version, **made})
    if code != 201:
        sys.exit(f"{server.name} refuses {json.dumps(made)}: {answer['message']}")
    return answer


def root(version):
    return "/api/v1" if version == "v1" else f"/apis/{version}"


def collection(version, plural, namespace):
    return root(version) + (f"/namespaces/{namespace}/" if namespace else "/") + plural


def allows(server, asked):
    return create(server, "authorization.k8s.io/v1", {"kind": "SubjectAccessReview", "spec": asked})["status"]["allowed"]


def install(server, objects):
    """Kubernetes applies each of the four kinds with a delay, but in order. So all are in effect once the last of each kind is."""
    for namespace in NAMESPACES:
        create(server, "v1", {"kind": "Namespace", "metadata": {"name": namespace}})
    for made in objects:
        create(server, RBAC + "/v1", made)
    for namespace in ["", NAMESPACES[0]]:
        name = "last" + namespace
        create(server, RBAC + "/v1", role(namespace, name, [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]))
        create(server, RBAC + "/v1", binding(namespace, name, namespace, name, [{"kind": "User", "name": name}]))
        end = time.monotonic() + WAIT_SECONDS
        while not allows(server, {"user": name, "resourceAttributes": {"verb": "get", "resource": "pods", "namespace": namespace}}):
            if time.monotonic() > end:
                sys.exit(f"{server.name} does not use its new roles")
            time.sleep(0.05)
    server.connection.close()  # or the server may, while the other one is busy; the next request connects again


def differences(theirs, ours, seeds):
    objects, questions = [], []
    for seed in seeds:
        chance, names = random.Random(seed), [f"s{seed}-one", f"s{seed}-two"]
        objects += policy(chance, names)
        questions += [(seed, question(chance, names)) for _ in range(QUESTIONS_OF_A_POLICY)]
    install(theirs, objects)
    install(ours, objects)
    allowed = different = 0
    for seed, asked in questions:
        expected = allows(theirs, asked)
        allowed += expected
        if allows(ours, asked) != expected:
            different += 1
            print(f"--seed {seed}: only {(theirs if expected else ours).name} allows {json.dumps(asked)}")
    print(f"{len(questions)} requests under {len(seeds)} policies: Kubernetes allows {allowed}, {different} answers differ", flush=True)
    return different


def odd_reviews(theirs, ours):
    """Reviews with parts that are absent, empty or at odds with each other must get the same code."""
    users = [{}, {"user": ""}, {"user": "a"}, {"groups": [""]}]
    resources = [{}, *({"resourceAttributes": it} for it in [{}, {"namespace": NAMESPACES[0]}, {"namespace": NAMESPACES[1]}])]
    paths = [{}, {"nonResourceAttributes": {}}]
    version, different = "authorization.k8s.io/v1", 0
    for kind, namespace in [("SubjectAccessReview", ""), ("SelfSubjectAccessReview", ""), ("LocalSubjectAccessReview", NAMESPACES[0])]:
        for user, resource, path in itertools.product([{}] if kind.startswith("Self") else users, resources, paths):
            body = {"apiVersion": version, "kind": kind, "spec": user | resource | path}
            codes = [it.send("POST", collection(version, kind.lower() + "s", namespace), body=body)[0] for it in (theirs, ours)]
            if codes[0] != codes[1]:
                different += 1
                print(f"{theirs.name} answers {codes[0]}, {ours.name} {codes[1]}: {json.dumps(body)}")
    return different


def requests(server):
    """Every verb of every resource that discovery names, and some paths. None of them changes anything."""
    groups = server.send("GET", "/apis")[1]["groups"]
    for version in ["v1", *(group["preferredVersion"]["groupVersion"] for group in groups)]:
        for resource in server.send("GET", root(version))[1]["resources"]:
            plural, slash, part = resource["name"].partition("/")
            path = collection(version, plural, resource["namespaced"] and NAMESPACES[0])
            for verb in resource["verbs"]:
                is_about_all = not part and verb in ["create", "list", "watch", "deletecollection"]
                query = "?dryRun=All" if verb in METHODS else "?watch=1" if verb == "watch" else ""
                yield METHODS.get(verb, "GET"), path + ("" if is_about_all else f"/{NAMESPACES[0]}{slash}{part}") + query
    yield from (("GET", path) for path in ["/metrics", "/kagero/v1/status", "/api/v1/pods", "/api/v1/secrets"])


def proposed(server, method, path, headers):
    """The command that a refusal suggests; None if the refusal is not about missing rights."""
    server.connection.request(method, path, headers=headers)
    answer = server.connection.getresponse()
    message = json.load(answer)["message"] if answer.status == 403 else ""
    server.connection.close()  # a watch would go on
    # Some things are forbidden to everybody, such as to delete an address that is in use. Such a refusal names no user.
    if answer.status == 401 or ("forbidden: User " in message and CURE not in message):
        print(f"{method} {path}: {answer.status} without a command: {message}")
        return "false"
    return message.partition(CURE)[2] or None


def uncured(server, kubeconfig, cache):
    """A single user sends all requests, so the commands must also work one after the other."""
    create(server, "v1", {"kind": "ServiceAccount", "metadata": {"namespace": "shop", "name": "ci"}})
    environment = {**os.environ, "KUBECONFIG": kubeconfig, "KUBECACHEDIR": cache}
    token = subprocess.check_output(["kubectl", "create", "token", "ci", "-n", "shop"], env=environment, text=True).strip()
    # This connection has no client certificate, so the token is used.
    account = compare.kubernetes(f"https://{server.connection.host}:{server.connection.port}")
    tried = [(server, method, path, {"Impersonate-User": "Ann O'Neil"}) for method, path in requests(server)]
    for name, group in [("bob", None), ("eve", None), ("eve", "dev"), ("system:serviceaccount:shop:other", None)]:
        headers = {"Authorization": f"Bearer {token}", "Impersonate-User": name} | ({"Impersonate-Group": group} if group else {})
        tried.append((account, "GET", "/api", headers))
    refused = failed = 0
    for request in tried:
        if command := proposed(*request):
            refused += 1
            ran = subprocess.run(command, shell=True, env=environment, capture_output=True, text=True)
            if ran.returncode or proposed(*request):
                failed += 1
                print(f"{request[1]} {request[2]} is not cured by: {command}\n  {ran.stderr.strip()}", flush=True)
    print(f"{len(tried)} requests, {refused} refused, {refused - failed} cured by the refusal's command")
    return failed or not refused


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kubernetes", required=True)
    parser.add_argument("--kagero", required=True)
    parser.add_argument("--policies", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--no-commands", action="store_true", help="only compare")
    given = parser.parse_args()
    ours = compare.kagero(given.kagero)
    theirs = compare.kubernetes(given.kubernetes)
    different = differences(theirs, ours, range(given.seed, given.seed + given.policies)) + odd_reviews(theirs, ours)
    with tempfile.TemporaryDirectory() as cache:
        failed = not given.no_commands and uncured(ours, given.kagero, cache)
    sys.exit(1 if different or failed else 0)


if __name__ == "__main__":
    main()
