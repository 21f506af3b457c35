"""Names, addresses, ports and shared namespaces."""

from project import idle, once, register, server

SCENARIOS = {}
follows = register(SCENARIOS)


def reaches(p, service, name):
    p.do(f"exec -T {service} wget -qO- http://{name}/page")
    p.prints_line("served")


def in_subnet(subnet):
    return {"networks": {"default": {"ipam": {"config": [{"subnet": subnet}]}}}}


@follows("TestNetworks")
def _(p):
    p.file(
        {"networks": {"back": {}, "front": {"name": "shared-front"}}},
        store=server(networks=["back"]),
        rider=idle(network_mode="service:store"),
        api=server(networks=["back", "front"], ports=["80"]),
        web=idle(networks=["front"]),
    )
    p.do("up -d")
    reaches(p, "web", "api")
    reaches(p, "api", "store")
    p.do("port api 80")
    p.serves(int(p.out.rsplit(":", 1)[1]))
    p.do("down -t0 -v")
    p.absent("store", "rider", "api", "web")


@follows("TestNetworkAliases")
def _(p):
    p.file(app=idle(links=["store:linked"]), store=server(networks={"default": {"aliases": ["nickname"]}}))
    p.do("up -d")
    reaches(p, "app", "nickname")
    reaches(p, "app", "linked")


@follows("TestNetworkLinks")
def _(p):
    p.file(app=idle(network_mode="bridge", links=["store"]), store=server(network_mode="bridge"))
    p.do("up -d")
    reaches(p, "app", "store")


@follows("TestIPAMConfig")
def _(p):
    p.file(in_subnet("10.77.0.0/16"), app=idle(networks={"default": {"ipv4_address": "10.77.0.9"}}))
    p.do("up -d")
    p.do("exec app hostname -i")
    p.prints("10.77.0.9")


@follows("TestNetworkConfigChanged")
def _(p):
    p.file(in_subnet("${NET}.0.0/16"), app=idle())
    for net in ["10.77", "10.78"]:
        p.do("up -d", NET=net)
        p.do("exec app hostname -i", NET=net)
        p.prints(f"{net}.")


@follows("TestMacAddress")
def _(p):
    p.file(app=idle(mac_address="02:11:22:33:44:55"))
    p.do("up -d")
    p.holds("app", "/sys/class/net/eth0/address", "02:11:22:33:44:55\n")


@follows("TestInterfaceName")
def _(p):
    p.file(app=once("ip link", networks={"default": {"interface_name": "wire"}}))
    p.do("run app")
    p.prints("wire@")


@follows("TestNetworkRecreate")
def _(p):
    p.file({"networks": {"default": {"labels": {"day": "${DAY}"}}}}, app=idle())
    p.do("up -d", DAY="1")
    p.do("up -d", DAY="2")
    p.replaced("app")


@follows("TestNetworkModes")
def _(p):
    p.file(rider=once(network_mode="service:store"), store=server())
    p.do("run -T rider wget -qO- http://127.0.0.1/page")
    p.prints_line("served")
    p.running("store")


@follows("TestNoDepsNetworkMode")
def _(p):
    p.file(rider=idle(network_mode="service:store"), store=idle())
    p.do("up -d")
    p.do("up --no-deps -d rider")
    p.kept("rider", "store")
    p.do("rm --stop --force store")
    p.do("up --no-deps -d rider", code=1)


@follows("TestIPC")
def _(p):
    p.file(owner=idle(ipc="shareable"), guest=idle(ipc="service:owner"))
    p.do("up -d")
    spaces = {p.inside(service, "readlink /proc/self/ns/ipc") for service in ["owner", "guest"]}
    p.expect(len(spaces) == 1 and None not in spaces, "they share no namespace")


@follows("TestUnnecessaryResources")
def _(p):
    top = {"networks": {"missing": {"external": True}}}
    p.file(top, app=idle(), joiner=idle(networks=["missing"]))
    p.do("up -d app")
    p.running("app")
    p.do("up -d", code=1)
    p.blames("missing")


@follows("TestPortRange")
def _(p):
    p.file(many=server(scale=3, ports=[f"{p.port}-{p.port + 9}:80"]), one=idle(ports=["80"]), two=idle(ports=["80"]))
    p.do("up -d")
    p.replicas(many=3, one=1, two=1)
