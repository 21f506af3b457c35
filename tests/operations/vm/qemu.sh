# shellcheck shell=bash
# Makes machine 1 a virtual one: Debian's kernel, systemd, cgroup v2 and ext4, with one processor and 1 GB. QEMU emulates it.
# A case begins without a disk; vm.sh gives it one with a node.
#
# A power cut kills QEMU, so the page cache is lost. The disk keeps each write that has reached it, flushed or not.
#
# Needs an x86-64 host with qemu-system-x86, openssh-client and kmod. The program must run on Debian 12.
: "${VM_CACHE:?start the cases with tests/operations/vm/run}"
: "${WAIT_SECONDS:=400}"
export WAIT_SECONDS
# shellcheck source=tests/tools/machines.sh
[[ -v story ]] || source "$(dirname "${BASH_SOURCE[0]}")/../../tools/machines.sh"

readonly vm="$files/1" disk="$files/mounted"
initrd="$vm/initrd"
# Its router and name server are at .254 of the same network.
vm_address=10.0.0.1
# The machine's clock counts instructions, so a busy host causes no time-outs in it.
vm_clock=(-icount shift=1)
# Each question takes time from the emulated processor.
poll_seconds=1
# These would take most of a boot, and the node uses none of them.
readonly UNNEEDED_UNITS=(
  {dev-hugepages,dev-mqueue,sys-kernel-{debug,tracing,config},sys-fs-fuse-connections}.mount
  systemd-{udevd,udev-trigger,networkd,networkd-wait-online,network-generator,resolved,binfmt,pstore}.service
  systemd-{sysusers,random-seed,update-utmp,update-utmp-runlevel,remount-fs}.service
  systemd-{udevd-control,udevd-kernel,networkd}.socket {modprobe@,e2scrub_reap,apparmor,ufw}.service {getty,timers}.target
)

connect() {
  ssh -F none -i "$VM_CACHE/key" -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error \
    -o KexAlgorithms=curve25519-sha256 -o ConnectTimeout=60 -o ControlMaster=auto -o ControlPath="$vm/ssh" -o ControlPersist=yes \
    "root@$vm_address" "$@"
}
disconnect() { [[ ! -S "$vm/ssh" ]] || connect -O exit 2>/dev/null || rm -f "$vm/ssh"; }

# in_vm LINE: runs it as root.
in_vm() { connect "$1" || fail "in the machine: $1"; }
is_vm_off() { [[ ! -d "/proc/$qemu" ]]; }

# switch_on [QEMU_ARGUMENT…]: does not wait for the boot.
# shellcheck disable=SC2120 # vm.sh passes some
switch_on() {
  qemu-system-x86_64 -nodefaults -no-reboot -display none -accel tcg "${vm_clock[@]}" -cpu Nehalem -m 1024 \
    -monitor "unix:$vm/monitor,server=on,wait=off" -chardev "file,id=console,path=$vm/log,append=on" -serial chardev:console \
    -drive "file=$vm/image,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci \
    -netdev tap,id=net,ifname=v1,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile= \
    -kernel "$VM_CACHE/kernel" -initrd "$initrd" \
    -append "console=ttyS0 quiet mitigations=off cryptomgr.notests no_timer_check norandmaps panic=-1" "$@" </dev/null &
  qemu=$!
  disown
}

cut_power() {
  kill -KILL "$qemu"
  poll_seconds=0.05 await "the machine is off" is_vm_off
  disconnect
}

shut_down_vm() {
  # The shutdown may end the connection first.
  connect poweroff || (($? == 255))
  await "the machine has shut down" is_vm_off
  disconnect
}

# Shows the files of the machine, which is off, in $disk, as its next boot would find them.
mount_disk() { mount -o loop "$vm/image" "$disk"; }

# An initial file system that only loads the drivers, and sets the address.
make_initrd() {
  local root="$files/initrd" modules=("$disk"/lib/modules/*)
  rm -rf "$root"
  cp -a "$files/busybox" "$root"
  mkdir "$root"/{dev,root}
  modprobe --dirname "$disk" --set-version "${modules[0]##*/}" --show-depends --all virtio_{pci,blk,net,rng} |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }' >"$root/modules"
  xargs cp --parents -t "$root" <"$root/modules"
  install /dev/stdin "$root/init" <<END
#!/bin/sh -e
while read -r module; do insmod "\$module"; done </modules
ip address add $vm_address/24 dev eth0
ip link set eth0 up
ip route add default via ${vm_address%.*}.254
mount -t devtmpfs dev /dev
mount -t ext4 /dev/vda /root
exec switch_root /root /sbin/init
END
  (cd "$root" && find . | busybox cpio -o -H newc) >"$initrd"
}

# new_disk HOST_NAME: Debian without Kagero. The disk stays mounted.
new_disk() {
  local unit generator
  cp --sparse=always "$VM_CACHE/disk" "$vm/image"
  mount_disk
  make_initrd
  for unit in "${UNNEEDED_UNITS[@]}"; do ln -sf /dev/null "$disk/etc/systemd/system/$unit"; done
  mkdir -p "$disk/etc/systemd/system-generators"
  for generator in "$disk"/lib/systemd/system-generators/*; do
    ln -s /dev/null "$disk/etc/systemd/system-generators/${generator##*/}"
  done
  rm -rf "$disk"/{var/log/journal,etc/resolv.conf}
  echo "nameserver ${vm_address%.*}.254" >"$disk/etc/resolv.conf"
  echo 'UsePAM no' >"$disk/etc/ssh/sshd_config.d/quick.conf"
  echo "$1" >"$disk/etc/hostname"
  printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" >"$disk/etc/hosts"
  tr -d - </proc/sys/kernel/random/uuid >"$disk/etc/machine-id"
}

boot_vm() {
  switch_on
  await "the machine boots" connect true
  in_vm 'systemctl is-system-running --quiet --wait || { systemctl --failed; false; }'
  step "the machine has booted"
}

mkdir "$vm" "$disk"
ip tuntap add v1 mode tap
plug 1
