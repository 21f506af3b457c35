# shellcheck shell=bash
# The virtual machine of qemu.sh. A case begins with it booted and the node installed, but never started.
#
# Also needs socat and postgresql.
# shellcheck source=tests/operations/vm/qemu.sh
source "$(dirname "${BASH_SOURCE[0]}")/qemu.sh"
# shellcheck source=tests/operations/writer.sh
source "$(dirname "${BASH_SOURCE[0]}")/../writer.sh"

readonly booted="$VM_CACHE/booted" deploy="$tools/../../deploy"
initrd="$booted/initrd"

start_node() {
  in_vm 'systemctl enable --quiet --no-reload kagero && sync /etc/systemd/system/multi-user.target.wants && systemctl start kagero'
  await "the node is ready" has_ready_nodes 1
  step "the node is ready"
}

fill_disk() {
  mkdir "$disk/etc/systemd/system/kagero.service.d"
  # The console outlives a power cut. A journal on the disk would sync it, and hide what the node does not sync.
  printf '[Service]\nStandardOutput=journal+console\n' >"$disk/etc/systemd/system/kagero.service.d/console.conf"
  install "$KAGERO" "$disk/usr/local/bin/kagero"
  cp "$deploy"/{install.sh,kagero.service} "$disk/root/"
  install -d -m 700 "$disk/var/lib/kagero"
  cp -a "$images" "$disk/var/lib/kagero/images"
  "$tools/../operations/vm/postgres-image" "$files/busybox" |
    "$KAGERO" image import - --image-dir "$disk/var/lib/kagero/images" >/dev/null
}

monitor() { socat - "unix:$vm/monitor" <<<"$1"; }
is_memory_saved() { [[ "$(monitor 'info migrate')" == *completed* ]]; }

# Boots once for all cases that have the same program.
save_booted_machine() {
  rm -rf "$booted"
  mkdir "$booted"
  new_disk vps
  fill_disk
  umount "$disk"
  step "the disk is filled"
  boot_vm
  disconnect
  monitor "migrate -d \"exec:cat >'$booted/memory'\"" >/dev/null
  await "the machine's memory is saved" is_memory_saved
  cut_power
  mv "$vm/image" "$booted/image"
}

{
  flock 9
  version="$(cat "$KAGERO" "$deploy"/{install.sh,kagero.service} "$tools"/../operations/vm/{qemu.sh,vm.sh,postgres-image} "$VM_CACHE/key" | cksum)"
  if ! grep -qsxF "$version" "$booted/version"; then
    save_booted_machine
    echo "$version" >"$booted/version"
  fi
  cp --sparse=always "$booted/image" "$vm/image"
  switch_on -incoming "exec:cat '$booted/memory'"
  await "the machine resumes" connect true
  flock --unlock 9
} 9>"$VM_CACHE/lock"
in_vm "date -s @$EPOCHSECONDS >/dev/null && cat >secret &&
  sh install.sh --seeds 10.0.0.1 --set 'cloud: none' --no-start --no-doctor >/dev/null" <"$files/secret"
step "the node is installed"
