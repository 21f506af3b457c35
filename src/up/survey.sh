# shellcheck shell=sh
# Prints what `kagero up` must know of a machine, as NAME=VALUE. A value is empty where the machine lacks the thing.
sum() { [ ! -f "$1" ] || sha256sum "$1" | cut -d ' ' -f 1; }
unit=/etc/systemd/system/kagero.service
invocation=$(systemctl show --value -p InvocationID kagero 2>/dev/null || true)
process=$(systemctl show --value -p MainPID kagero 2>/dev/null || true)
echo "system=$(uname -s)"
echo "architecture=$(uname -m)"
echo "host=$(uname -n)"
echo "boot=$(cat /proc/sys/kernel/random/boot_id /etc/machine-id 2>/dev/null | tr -d '\n')"
source_for() { ip -o route get "$1" 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p'; }
global() { ip -o address show scope global 2>/dev/null | sed -n 's|.* inet6* \([^ /]*\).*|\1|p'; }
echo "addresses=$({ source_for 192.0.2.1; source_for 2001:db8::1; hostname -I 2>/dev/null; global; } | tr '\n' ' ')"
echo "route4=$(! grep -qsE '^[^[:space:]]+[[:space:]]00000000[[:space:]]' /proc/net/route || echo yes)"
echo "route6=$(! grep -sE '^0{32} 00 ' /proc/net/ipv6_route | grep -qv ' lo$' || echo yes)"
echo "restoring=$(cat /etc/kagero/restoring 2>/dev/null)"
echo "systemd=$([ ! -d /run/systemd/system ] || echo yes)"
echo "package=$([ ! -f /var/lib/dpkg/info/kagero.list ] || echo yes)"
echo "user=$(grep -sE '^(Dynamic)?User=' $unit | head -n 1)"
echo "program=$(sum /usr/local/bin/kagero)"
echo "unit=$(sum $unit)"
echo "version=$(/usr/local/bin/kagero version 2>/dev/null | cut -d ' ' -f 2)"
echo "running=$(! systemctl is-active --quiet kagero 2>/dev/null || echo yes)"
echo "stale=$(! grep -qsxF "$invocation" /run/kagero/stale-process || echo yes)"
echo "replaced=$(case $(readlink "/proc/$process/exe") in *' (deleted)') echo yes ;; esac)"
