# shellcheck shell=bash
# The disk of `data-dir` comes after the service has started. The node leaves the mount point alone, and comes up by itself.
boot 1
on 1 'mkdir /data /var/lib/disk; echo "/var/lib/disk /data none bind,nofail" >>/etc/fstab; mount /data'
kagero up root@203.0.113.1 --set data-dir=/data/node
laptop kubectl create namespace kept
on 1 'systemctl stop kagero; umount -l /data; systemctl start --no-block kagero'
within 30 on 1 'journalctl -u kagero | grep "/data is not mounted"'
[ -z "$(on 1 ls -A /data)" ]
on 1 mount /data
within 60 laptop kubectl get namespace kept
