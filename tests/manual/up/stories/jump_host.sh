# shellcheck shell=bash
# Beyond a jump host, a stranger's port is not taken for the node's, and a refused login is not taken for a lost cluster.
: "${home:?}" "${program:?}"
make_laptop "$program" key 'Host inner' 'HostName 10.0.0.1' 'User root' 'ProxyJump root@203.0.113.2'
boot 1 && boot 2
nft 'add rule ip router closed iifname wan tcp dport != 22 drop'
ip -n laptop address add 10.0.0.1/32 dev lo
ip netns exec laptop busybox httpd -p 10.0.0.1:6443 -h "$home/site"
kagero up inner
kagero up root@203.0.113.2
ready 2

ip netns pids laptop | xargs kill -9
ip -n laptop address delete 10.0.0.1/32 dev lo
laptop ssh-keygen -q -p -N 'open sesame' -f "$home/key"
changes_nothing refused '113.2 is on, so the cluster may run' laptop setsid -w kagero remove --lost --with-volumes inner
