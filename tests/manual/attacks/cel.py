"""Attacks with CEL functions that take longer than their evaluation steps suggest."""

import timeit

from admission import ADMISSION, SECRETS, bind, named, policy
from cluster import MAPS, expect

# The longest time for one policy that uses all its steps, as a multiple of the time for a plain comparison.
SLOWDOWN_MAX = 4
CHINESE = "".join(map(chr, range(0x4E00, 0x4E00 + 300)))
LONGEST_DURATION = "1h" * 24
# Each expression reads `v`. A pair has the expression, and the CEL text of the value of `v`.
EXPRESSIONS = [(expression, "0") for expression in [
    "'%.100e'.format([1.1e-308]) != ''",
    "'%f'.format([1e308]) != ''",
    "'%s'.format([[1e308, 1e308, 1e308]]) != ''",
    "string(1e-308) != ''",
    "isURL('http://é.ü.ß.com/a')",
    "isURL('http://a/')",
    f"size('{LONGEST_DURATION}') > 0",
    f"dyn('{LONGEST_DURATION}') > duration('1s')",
    f"cel.bind(d, duration('24h'), dyn({[LONGEST_DURATION] * 8}) == [d, d, d, d, d, d, d, d])",
    "string(timestamp('2026-01-01T00:00:00.123456789+01:00')) != ''",
    "isQuantity('1.23456789012345678e-9')",
    "request == request",
]] + [(expression, repr(text)) for expression, text in [
    ("isURL(v)", f"http://{CHINESE}/"),
    ("isURL(v)", "http://" + "".join(f"%{byte:x}" for byte in CHINESE.encode())),
    ("isURL(v)", "http://xn--" + CHINESE.encode("punycode").decode()),
    ("isURL(v)", "http://a/" + "<" * 9_000),
    ("isURL(v)", "http://a/" + "a/../" * 2_000),
    ("isURL(v)", "http://" + "A." * 4_000),
    ("isURL(v)", "http://" + "<" * 2_000 + "@a" + "/.." * 3_000),
    ("isURL(v)", f"http://{CHINESE[:84]}/"),
    ("size(v) > 0", "1h" * 5_000),
    ("duration(v) > duration('1s')", "1h" * 5_000),
    ("jsonpatch.escapeKey(v) != ''", "~/" * 5_000),
    ("v.reverse() != ''", "aé" * 3_000),
    ("v.charAt(1) != ''", "aé" * 3_000),
    ("v.substring(1) != ''", "aé" * 3_000),
    ("v.trim() != ''", " " * 9_000),
    ("v.replace('', '') != ''", "a" * 9_000),
    ("v.split('aab').size() > 0", "a" * 9_000),
    ("v.lastIndexOf('ba') > 0", "a" * 9_000),
    ("v.indexOf('aab') > 0", "a" * 9_000),
    ("v.contains('aba')", "a" * 9_000),
    ("v.format([]) != ''", "%%" * 5_000),
    ("'%X'.format([v]) != ''", "a" * 9_000),
    ("double(v) > 0.0", "2.2250738585072011" + "1" * 9_000 + "e-308"),
    ("isQuantity(v)", "0" * 9_000),
    ("isCIDR(v)", ":" * 9_000),
]]


def loop(expression):
    """Evaluates `expression` a million times, or until no steps are left. Errors do not end the loop."""
    numbers = list(range(100))
    return f"{numbers}.all(x, {numbers}.all(y, {numbers}.all(z, ({expression}) || true)))"


def seconds_of_one_policy(attacker, expression, value):
    validations = [{"expression": f"cel.bind(v, {value}, {loop(expression)})"}]
    expect(policy(attacker, "p", validations=validations) == 201, f"{expression} was refused")
    seconds = min(timeit.repeat(lambda: attacker.ask("POST", f"{SECRETS}?dryRun=All", named("s")), repeat=3, number=1))
    attacker.must("DELETE", f"{ADMISSION}/validatingadmissionpolicies/p")
    return seconds


def slow_functions(attacker):
    """Times one policy for each function, with its worst known arguments. Add a line when you add a function."""
    bind(attacker, "p")
    usual, too_slow = seconds_of_one_policy(attacker, "v >= 0", "0"), []
    for expression, value in EXPRESSIONS:
        slowdown = seconds_of_one_policy(attacker, expression, value) / usual
        print(f"  {slowdown:5.1f} times {usual:.2f} s: {expression[:50]} with v = {value[:20]}")
        too_slow += [expression] * (slowdown > SLOWDOWN_MAX)
    expect(not too_slow, f"these need a higher cost in steps: {too_slow}")


def policies_on_the_other_clients_writes(attacker):
    """The policies use all steps of each write of a ConfigMap, and the attacker's own such writes keep the threads busy."""
    for number, expression in enumerate(["z >= 0", EXPRESSIONS[0][0]] * 10):
        policy(attacker, f"p{number}", resource="configmaps", validations=[{"expression": loop(expression)}], failurePolicy="Ignore")
        bind(attacker, f"p{number}")
    attacker.repeat(lambda _: attacker.ask("POST", f"{MAPS}?dryRun=All", named("a")), 1_000, threads=16, seconds=6)
