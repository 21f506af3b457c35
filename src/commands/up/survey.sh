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
echo "booting=$([ ! -f /etc/kagero/settings ] || [ -f /etc/kagero/config.yaml ] || echo yes)"
echo "systemd=$([ ! -d /run/systemd/system ] || echo yes)"
echo "package=$([ ! -f /var/lib/dpkg/info/kagero.list ] || echo yes)"
echo "user=$(grep -sE '^(Dynamic)?User=' $unit | head -n 1)"
echo "program=$(sum /usr/local/bin/kagero)"
echo "unit=$(sum $unit)"
echo "version=$(/usr/local/bin/kagero version 2>/dev/null | cut -d ' ' -f 2)"
echo "running=$(! systemctl is-active --quiet kagero 2>/dev/null || echo yes)"
echo "stale=$(! grep -qsxF "$invocation" /run/kagero/stale-process || echo yes)"
# `up` notes which settings a process goes with. Without such a note, the files' times tell whether the process has read them.
is_edited() {
  if grep -qs "^$invocation " /run/kagero/settings-in-force; then
    ! grep -qF " $(cat /etc/kagero/config.yaml /etc/kagero/environment 2>/dev/null | sha256sum)" /run/kagero/settings-in-force
  else
    started=$(TZ=UTC systemctl show --value -p ExecMainStartTimestamp kagero 2>/dev/null)
    [ -n "$started" ] && started=$(date -d "$started" +%s) || return 1
    for changed in $(stat -c %Y /etc/kagero/config.yaml /etc/kagero/environment 2>/dev/null); do
      [ "$changed" -le "$started" ] || return 0
    done
    return 1
  fi
}
echo "edited=$(! is_edited || echo yes)"
echo "replaced=$(case $(readlink "/proc/$process/exe") in *' (deleted)') echo yes ;; esac)"
