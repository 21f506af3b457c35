# shellcheck shell=bash
# Machines with real systemd and sshd, in namespaces. As root, with cgroups v1 or hybrid; mmdebstrap makes their Debian once.
#
# Source it with the script's arguments, in the checkout. It starts the script again in namespaces of its own, so all
# processes, mounts and devices end with it. That side is 10.0.0.254, and works in the folder $work.
# A script that is not directly in tests/manual names its path in $entry.
debian=${KAGERO_SYSTEMD_DEBIAN:-/var/tmp/kagero-systemd-sudo-debian}

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# within SECONDS COMMAND…
within() {
  local end=$((SECONDS + $1))
  until "${@:2}" >"$work/last" 2>&1; do
    ((SECONDS < end)) || { cat "$work/last" >&2 && fail "not within $1 s: ${*:2}"; }
    sleep 0.5
  done
}

# The folders for the machines' cgroups, below our own in each hierarchy.
cgroups() {
  local kind path
  while IFS=: read -r _ kind path; do
    kind=${kind#name=}
    echo "/sys/fs/cgroup/${kind:-unified}${path%/}/${work##*/}"
  done </proc/self/cgroup
}

# remove_cgroups PATTERN
remove_cgroups() {
  local group one
  for group in $(cgroups); do
    for one in "$group"-$1; do [ ! -d "$one" ] || find "$one" -depth -type d -delete || return; done
  done
}

if [ -z "${INSIDE:-}" ]; then
  [ -d /sys/fs/cgroup/systemd ] || fail 'this test needs cgroups v1 or hybrid'
  [ -e "$debian/usr/sbin/sshd" ] || mmdebstrap --quiet --variant=minbase \
    --include=systemd,systemd-sysv,dbus,openssh-server,sudo,busybox-static bookworm "$debian" http://deb.debian.org/debian
  work=$(mktemp -d /var/tmp/kagero-machines-XXXX)
  trap 'within 30 remove_cgroups "*"; rm -rf --one-file-system "$work"' EXIT
  INSIDE=$work unshare --mount --pid --net --mount-proc --fork --kill-child "${entry:-tests/manual/${0##*/}}" "$@"
  exit
fi

work=$INSIDE machines=()
export PATH=$work/bin:$PATH
set -E
trap 'echo "FAILED: line $LINENO: $BASH_COMMAND" >&2' ERR
show_journals() {
  local n
  for n in "${!machines[@]}"; do on "$n" journalctl -u kagero -n 15 || true; done
}
trap '[ $? = 0 ] || show_journals' EXIT
mount -t tmpfs tmpfs /run
ip link add lan up type bridge && ip address add 10.0.0.254/24 dev lan
mkdir "$work/bin" && ssh-keygen -q -t ed25519 -N '' -f "$work/key"
printf '%s\n' "IdentityFile $work/key" 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' 'LogLevel error' 'ConnectTimeout 5' >"$work/ssh_config"
for tool in ssh scp; do
  printf '#!/bin/sh\nexec timeout 120 /usr/bin/%s -F %s/ssh_config "$@"\n' $tool "$work" >"$work/bin/$tool"
  chmod +x "$work/bin/$tool"
done

on() { ssh -n "root@10.0.0.$1" "${@:2}"; }
step() { echo "$SECONDS s: $*"; }

# Boots the empty machine nNUMBER at 10.0.0.NUMBER. It cannot change the kernel's settings, except those of its own network.
# A second argument is another host name. If the folder $work/backups exists, the machine has it as /backups.
# Its /var/lib is memory, so that its node does not find this computer's disk too full.
boot() {
  local root=$work/n$1
  cp -a "$debian" "$root" && echo "${2:-n$1}" >"$root/etc/hostname" && install -D -m 0600 "$work/key.pub" "$root/root/.ssh/authorized_keys"
  systemctl --root="$root" --quiet mask systemd-{sysctl,binfmt,modules-load,pstore,random-seed}.service e2scrub_reap.service {getty,timers}.target
  ip netns add "n$1" && ip link add "n$1" up master lan type veth peer name eth0 address "02:00:00:00:00:0$1" netns "n$1"
  printf '%s\n' 'link set eth0 up' "address add 10.0.0.$1/24 dev eth0" 'route add default via 10.0.0.254' | ip -n "n$1" -batch -
  (
    for group in $(cgroups); do
      mkdir "$group-$1"
      [ ! -f "$group-$1/cpuset.cpus" ] || for file in cpuset.cpus cpuset.mems; do cat "${group%/*}/$file" >"$group-$1/$file"; done
      echo 0 >"$group-$1/cgroup.procs"
    done
    # shellcheck disable=SC2016 # the machine's shell expands it
    exec nsenter --net="/run/netns/n$1" unshare --mount --pid --uts --ipc --cgroup --kill-child bash -ec '
      mount --bind $0 $0; cd $0
      mv var/lib var/first; mkdir var/lib; mount -t tmpfs -o mode=755,size=4g tmpfs var/lib; cp -a var/first/. var/lib
      if [ -d ../backups ]; then mkdir backups; mount --bind ../backups backups; fi
      mount -t proc proc proc; mount --bind proc/sys/net proc/sys/net; mount --rbind proc/sys proc/sys; mount -o remount,bind,ro proc/sys
      mount -t sysfs -o ro sysfs sys; mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
      grep -E "^\S+ /sys/fs/cgroup/" /proc/mounts | while read -r _ at type options _; do mkdir .$at; mount -t $type -o $options $type .$at; done
      mount -t tmpfs -o mode=755 tmpfs dev; cp -a /dev/{null,zero,full,random,urandom,tty} dev
      mkdir dev/pts; mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts; ln -s pts/ptmx dev/ptmx
      pivot_root . mnt; umount -l /mnt; mount --make-rshared /
      exec env -i container=other /lib/systemd/systemd systemd.unified_cgroup_hierarchy=0' "$root"
  ) </dev/null &
  machines[$1]=$! && disown
  within 60 on "$1" true
}

# Cuts a machine's power, and throws its disk away.
wipe() {
  kill -9 "${machines[$1]}"
  unset "machines[$1]"
  within 30 remove_cgroups "$1"
  ip link delete "n$1"
  ip netns delete "n$1"
  rm -rf --one-file-system "$work/n$1"
}

# refused PATTERN COMMAND…
refused() {
  local answer
  if answer=$(trap - ERR && "${@:2}" 2>&1); then return 1; fi
  echo "$answer"
  grep -qE "$1" <<<"$answer"
}

# Prints the archive of an image `app:1` that has only /busybox.
busybox_image() {
  local folder=$work/image
  mkdir -p "$folder"
  tar -C "$debian/bin" -cf "$folder/layer.tar" busybox
  echo "{\"architecture\":\"$(dpkg --print-architecture)\",\"os\":\"linux\",\"config\":{\"Cmd\":[\"/busybox\",\"sleep\",\"999\"]},
    \"rootfs\":{\"type\":\"layers\",\"diff_ids\":[\"sha256:$(sha256sum "$folder/layer.tar" | cut -c-64)\"]}}" >"$folder/config.json"
  echo '[{"Config":"config.json","RepoTags":["app:1"],"Layers":["layer.tar"]}]' >"$folder/manifest.json"
  tar -C "$folder" -c manifest.json config.json layer.tar
}
