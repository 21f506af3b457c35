# shellcheck shell=bash
# Empty machines of machines.sh for `kagero up` and `kagero remove`, which log in to root@10.0.0.N. Source this first.
#
# `ssh` is a stand-in that enters the machine's namespaces, and `systemctl` one that knows only the unit `kagero`.
# A server has its own /etc and /usr/local. Its /var/lib is $files/N/disk, a small file system in memory that a story may fill.
# systemd-machines.sh has the real systemd and sshd, at a much higher cost.
# shellcheck source=tests/tools/machines.sh
source "$(dirname "${BASH_SOURCE[0]}")/machines.sh"

# A node keeps an image of its own program, so this is for an optimised one.
readonly DISK_SIZE=400m
# The node extends the unit's time while its pods stop and their volumes are saved.
readonly SHUTDOWN_SECONDS=90

attach_disk() {
  mount --bind "$machine/disk" /var/lib
  mount --bind "$machine/local" /usr/local
}

# What deploy/kagero.service does.
run_node() {
  umask 077
  mkdir -p /run/kagero /var/lib/kagero
  cat /proc/sys/kernel/random/uuid >"$machine/invocation"
  set -a
  # shellcheck source=/dev/null
  [[ ! -f /etc/kagero/environment ]] || source /etc/kagero/environment
  exec /usr/local/bin/kagero run --config /etc/kagero/config.yaml --cloud "$cloud"
}

# rent N: boots a new server that has the image busybox:1.36, and no node.
rent() {
  local machine="$files/$1"
  mkdir -p "$machine"/{disk,var-log,etc,etc-work,local/bin,local-bin}
  mount -t tmpfs -o "mode=755,size=$DISK_SIZE" disk "$machine/disk"
  mkdir -m 0700 "$machine/disk/kagero"
  cp -a "$images" "$machine/disk/kagero/images"
  # An overlay does not show the mounts below it.
  cp /etc/{hosts,resolv.conf} "$machine/etc/"
  tr -d - </proc/sys/kernel/random/uuid >"$machine/id"
  touch "$machine/disabled"
  boot "$1"
}

# import_image N: gives a server with a node its image again.
import_image() { "$tools/image-of" "$files/busybox" busybox:1.36 | on "$1" /usr/local/bin/kagero image import - >/dev/null; }

note_own_cgroups() { on "$1" sh -c "grep -ahosE 'kagero/[0-9a-f]{16}' /proc/[0-9]*/cgroup" >>"$files/$1/cgroups" || true; }

# cut_power N…
cut_power() {
  local n
  for n; do note_own_cgroups "$n"; done
  power_off "$@"
}

# power_on N…: a real machine boots without the cgroups of its earlier containers, which a rolled-back disk does not know.
power_on() {
  local n group folder
  for n; do
    while read -r group; do
      for folder in /sys/fs/cgroup/{,*/}"$group"; do
        [[ ! -d "$folder" ]] || await "the end of $folder" find "$folder" -depth -type d -delete
      done
    done < <(sort -u "$files/$n/cgroups")
  done
  boot "$@"
}

# halt N: as `poweroff` does. Like systemd, it kills a node that takes too long.
halt() {
  note_own_cgroups "$1"
  note_cgroups
  touch "$files/$1"/{stopping,off}
  terminate "$1"
  within "$SHUTDOWN_SECONDS" is_off "$1" || step "node $1 is killed after $SHUTDOWN_SECONDS s"
  power_off "$1"
}

# give_back N: a server that is off never boots again. Its log stays.
give_back() { rm -rf "${files:?}/$1"/{local-bin,local,disk/*}; }

mv "$files/bin/systemctl" "$files/bin/plain-systemctl"
cat >"$files/bin/systemctl" <<'END'
#!/bin/sh
# The unit has `Type=notify`: it has started once the node listens, here at the port 6443.
await_start() {
  for _ in $(seq 300); do
    [ -s "$machine/pid" ] && [ "$(cat "$machine/pid")" != "$1" ] && grep -q ':192B 00000000:0000 0A' /proc/net/tcp && return
    sleep 0.2
  done
  echo "Job for kagero.service failed because a timeout was exceeded." >&2
  return 1
}
pid=$(cat "$machine/pid")
case "$pid $*" in
  "none start "* | "none restart "*) rm "$machine/disabled" && await_start none ;;
  *" restart "*) kill "$pid" && await_start "$pid" ;;
  *" start "* | "none show "*) ;;
  *" show "*InvocationID*) cat "$machine/invocation" ;;
  *" show "*MainPID*) echo "$pid" ;;
  *" show "*ExecMainStartTimestamp*) date -r "$machine/invocation" ;;
  "none disable "*) ;;
  *) exec plain-systemctl "$@" ;;
esac
END
cat >"$files/bin/journalctl" <<'END'
#!/bin/sh
tail -n 5 "$machine/log"
END

mkdir "$files/laptop-bin"
cat >"$files/laptop-bin/ssh" <<END
#!/bin/bash
files="$files" cloud="$cloud"
END
cat >>"$files/laptop-bin/ssh" <<'END'
while [[ "$1" == -* ]]; do
  [[ "$1" != -G ]] || only_settings=yes
  shift
done
address="${1#*@}"
machine="$files/${address##*.}"
[[ -z "$only_settings" ]] || exec printf '%s\n' "user root" "hostname $address" "port 22"
if [[ ! -f "$machine/init" ]]; then
  echo "ssh: connect to host $address port 22: No route to host" >&2
  exit 255
fi
exec nsenter --target "$(<"$machine/init")" --net --mount --pid --uts env -i HOME=/root machine="$machine" KAGERO_CLOUD="$cloud" \
  PATH="$files/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" SSH_CONNECTION="10.0.0.254 50000 $address 22" sh -c "${*:2}"
END
chmod +x "$files"/bin/{systemctl,journalctl} "$files/laptop-bin/ssh"
