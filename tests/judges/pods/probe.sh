#!/bin/sh
# The program of every generated container: prints what it sees, in sections that facts.py reads.
# THEN lists what else it does, in order. With `hook` as its argument it is a postStart hook.
# shellcheck disable=SC2153,SC3037,SC3045  # The pod sets MARK, and the shell is busybox's.
PATH=/bin
mark="/dev/shm/$MARK"
trap 'stopped=yes' TERM

process() {
  echo "@$1"
  grep -E '^(Umask|Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp):' "/proc/$$/status"
  echo "cwd: $(pwd -P)"
  echo "files: $(ulimit -Sn) $(ulimit -Hn)"
  read -r score </proc/self/oom_score_adj
  echo "oom_score_adj: $score"
}

if [ "$1" = hook ]; then
  process hook >"$mark.new"
  until [ -e "$mark.began" ]; do usleep 50000; done
  [ "$2" != 0 ] || mv "$mark.new" "$mark"
  exit "$2"
fi
case "$THEN" in *hook*)
  true >"$mark.began"
  until [ -e "$mark" ]; do
    [ -z "$stopped" ] || exit 7
    usleep 100000
  done
  cat "$mark"
  ;;
esac

process process
echo "first: $(($$ == 1))"
printf 'arguments:'
printf ' [%s]' "$@"
echo
chown "$(id -u)" /proc/self/fd/1 2>/dev/null
echo "chown-stdout: $?"
echo @environment
tr '\n\0' '~\n' <"/proc/$$/environ"
echo @limits
cat /proc/self/limits
echo @mounts
cat /proc/self/mountinfo
echo @namespaces
stat -L -c '%n %i' /proc/self/ns/cgroup /proc/self/ns/ipc /proc/self/ns/net /proc/self/ns/pid /proc/self/ns/user /proc/self/ns/uts
echo @kernel
(
  cd /proc/sys &&
    grep -s '' kernel/hostname kernel/domainname kernel/shm_rmid_forced net/ipv4/ip_local_port_range net/ipv4/ping_group_range \
      net/ipv4/ip_unprivileged_port_start net/ipv4/tcp_syncookies net/ipv4/tcp_keepalive_time net/core/somaxconn
)
echo @cgroup
(
  cd /sys/fs/cgroup &&
    grep -s '' memory/memory.limit_in_bytes memory/memory.memsw.limit_in_bytes cpu/cpu.shares cpu/cpu.cfs_quota_us \
      cpu/cpu.cfs_period_us cpuset/cpuset.cpus pids/pids.max memory.max memory.swap.max memory.oom.group cpu.weight cpu.max pids.max
)

# Every file, except the kernel's and those that other containers change at the same time.
walk() {
  find / \( -path /proc -o -path /sys -o -path '/bin/*' -o -path '/dev/shm/*' -o -path '/dev/pts/*' -o -path '/dev/mqueue/*' \
    -o -name '.new-*' \) -prune -o "$@" 2>/dev/null
}
echo @files
walk -exec stat -c '%n|%A %u:%g %t,%T|%N' {} +
echo @content
walk -type f ! -path /probe -exec grep -sH '' {} +
echo @writable
walk \( -type d -o -type f \) -print | {
  set --
  while IFS= read -r path; do
    if [ -f "$path" ]; then
      if true >>"$path"; then echo "$path|yes"; fi
    elif true >"${path%/}/.new-$MARK"; then
      set -- "$@" "${path%/}/.new-$MARK"
    fi
  done
  stat -c '%n|%A %u:%g' "$@"
  rm -f "$@"
} 2>/dev/null
echo @opens
walk -type c \( -name null -o -name 'device*' -o -name tun -o -name fuse \) -print | while IFS= read -r path; do
  if true <"$path"; then echo "$path|yes"; else echo "$path|no"; fi
done 2>/dev/null
if mknod "/dev/.new-$MARK" c 1 3 2>/dev/null; then echo "mknod|yes"; else echo "mknod|no"; fi
echo @end

for step in $THEN; do
  case "$step" in
    leave) for folder in /data /srv/app /etc/app /tmp; do echo left >"$folder/left"; done 2>/dev/null ;;
    message) echo "last words" 2>/dev/null >"$MESSAGE" ;;
    stay) until [ -n "$stopped" ]; do usleep 300000; done ;;
    fail-once) [ -e "$mark.failed" ] || { true >"$mark.failed" && exit 9; } ;;
    exit-*) exit "${step#exit-}" ;;
  esac
done
exit 0
