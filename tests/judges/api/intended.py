"""The differences that the comparison allows. The manual gives the reason for each."""

import re
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "deploy/docs/reference/kubernetes.md"

# A name on that page, and patterns for the lines `verdict TAB part TAB request TAB answers`.
INTENDED = {
    "cel-cost": [r"accepts\t(cel|schemas)\tdefinition with .*estimated rule cost exceeds budget"],
    "cel-lenient": [r"accepts\tcel\tdefinition with (math\.greatest|cel\.bind)"],
    "claim-condition": [r"differs\tcontrollers\tclaims: PersistentVolumeClaim\t([^;]*kagero\.dev/Bound[^;]*(; |$))+$"],
    "client-errors": [r"wording\tlists\t\?watch=1&resourceVersion=a"],
    "daemon-template-generation": [
        r"differs\t(controllers\tdaemon: \w+|defaults\tDaemonSet#\d)\t([^;]*template.generation[^;]*(; |$))+$",
        r"differs\tdefaults\tDaemonSet#\d\t[^;]*f:metadata(\.f:annotations\.\.)?: {} / absent$",
    ],
    "default-tolerations": [
        r'differs\t\w+\t[^\t]*\t\.spec\.tolerations\[\d\]\.(tolerationSeconds: 300 / 5|value: absent / "")$'
    ],
    "definition-at-once": [r"differs\tdefaults\tCustomResourceDefinition#\d\t(\.status\.[^;]*(; |$))+$"],
    "empty-lists": [r"differs\t\w+\t[^\t]*( = \[\]|\.0 removed)\t[^;]*: null / \[\]$"],
    "empty-means-default": [
        r'(accepts|differs)\tmistakes\t\S+ \S*(Policy|protocol|Mode|scope) = ""\t',
        r"accepts\t(mistakes|updates)\tPriorityLevelConfiguration#1 spec\.limited\.limitResponse\.queuing",
    ],
    "kept-as-sent": [
        r"differs\tmistakes\tPersistentVolumeClaim#1 spec\.dataSource(\.kind| = {})",
        r"differs\tdefaults\tPod#1\t\.metadata\.annotations\.container\.apparmor[^;]*$",
        r"differs\tupdates\tCSIDriver#1 .*\t\.metadata\.generation[^;]*$",
    ],
    "lenient-requests": [
        r"accepts\t(mistakes|updates)\tHorizontalPodAutoscaler#\d spec\.scaleTargetRef\.apiVersion .*specify API group",
        r"accepts\tlists\t(limit=|ReplicaSet by status\.replicas)\t",
        r"accepts\trequests\tAccept: application/\*",
        r"accepts\t(mistakes|updates)\tHorizontalPodAutoscaler#1 spec\.behavior\.scaleDown\.(policies|selectPolicy)",
        r'accepts\trequests\tPOST configmaps .*"finalizers": \["plain"\]',
    ],
    "local-api-services": [
        r"refuses\tdiscovery\t/apis/apiregistration.k8s.io/v1/apiservices/v1.apps",
        r"differs\tdefaults\tAPIService#0\t(\.status\.conditions[^;]*(; |$))+$",
    ],
    "managed-fields": [
        r"differs\t\w+\t(Event#2|HorizontalPodAutoscaler#2)\b[^\t]*\t\.metadata\.managedFields\.judge Update [^;]*$",
        r"differs\t\w+\t\S+ (rules|ports)( = \[\]|\.0 removed)\t[^;]*managedFields[^;]*\.f:(rules|ports): {} / absent$",
        r"differs\t\w+\tServiceAccount#1 secrets\.0[^\t]*\t[^;]*managedFields[^;]*: absent / {}$",
    ],
    "newer-fields": [
        r"differs\t\w+\tCSINode#\d[^\t]*\t\.status: absent / {}$",
        r"refuses\t(mistakes|updates)\tStatefulSet#1 spec\.(template\.spec|volumeClaimTemplates\.0)",
    ],
    "node-pod-range": [
        r"differs\tdefaults\tNode#1\t[^;]*spec\.(f:)?podCIDR[^;]*$",
        r"\w+\t(updates|mistakes)\tNode#1 spec\.podCIDR",
    ],
    "node-stays-tainted": [r"differs\tupdates\tNode#1 spec\.taints\.0 removed\t(\.spec\.taints[^;]*(; |$))+$"],
    "refused-protections": [
        r'refuses\trequests\tPOST pods .*("type": "Localhost"|"supplementalGroupsPolicy": "Strict")'
    ],
    "schema-numbers": [r"accepts\tschemas\t1 for .*multipleOf"],
    "schema-open-maps": [r'differs\tschemas\t.*"additionalProperties": true'],
    "unconditional-put": [r"accepts\tupdates\t\S+ replaced by its manifest\t.*metadata.resourceVersion"],
    "unusable-values": [
        r'refuses\tmistakes\tAPIService#1 spec\.service\.name(space)? = "Not_Valid!"',
        r"refuses\tmistakes\t(EndpointSlice#1 ports\.0\.port|Endpoints#1 subsets\.0\.ports) = ",
    ],
    "waiting-for-lease": [r"differs\tevents\tstateful: Events\t\.Pod Normal WaitingForLease: absent / true$"],
}


def name_of(line):
    """The name of the line's difference. A line with several has the name of the first, if each is intended."""

    def find(text):
        return next((name for name, patterns in INTENDED.items() if any(re.match(p, text) for p in patterns)), None)

    head, _, answers = line.rpartition("\t")
    names = [find(f"{head}\t{one}") for one in answers.split("; ")]
    return find(line) or (names[0] if all(names) else None)


def missing_from_page():
    return [name for name in INTENDED if f"`{name}`" not in PAGE.read_text()]
