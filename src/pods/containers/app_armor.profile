# Refuses what Docker's profile `docker-default` refuses. It includes no file of the host.
profile kagero-default flags=(attach_disconnected,mediate_deleted) {
  network,
  unix,
  capability,
  file,
  umount,
  deny mount,

  # The host may stop and inspect containers. They may do that only among themselves.
  signal (receive),
  signal (send) peer=kagero-default,
  ptrace (readby,tracedby),
  ptrace (read,trace) peer=kagero-default,

  # In /proc, only the folders of processes and /proc/sys/kernel/shm* can be written.
  deny /proc/* w,
  deny /proc/{[^1-9/],[^1-9/][^0-9/],[^1-9s/][^0-9y/][^0-9s/],[^1-9/][^0-9/][^0-9/][^0-9/]*}/** w,
  deny /proc/sys/[^k]** w,
  deny /proc/sys/kernel/{?,??,[^s]**,s[^h]**,sh[^m]**} w,
  deny /proc/{sysrq-trigger,kcore} rwklx,

  # In /sys, only /sys/fs/cgroup.
  deny /sys/{[^f],f[^s],fs/[^c],fs/c[^g],fs/cg[^r]}*/** wklx,
  deny /sys/{firmware,devices/virtual/powercap,kernel/security}/** rwklx,
}
