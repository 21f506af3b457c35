# shellcheck shell=bash
# The families of nodes and pods follow from all addresses of all servers.
: "${home:?}" "${program:?}"
ip address add fd00:1::fe/64 dev lan nodad
ip address add fd00:9::1/64 dev wan nodad
printf '%s\n' 'address add fd00:9::2/64 dev eth0 nodad' 'route add ::/0 via fd00:9::1' | ip -n laptop -batch -
echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
add_ipv6() { printf '%s\n' "address add fd00:1::$1/64 dev eth0 nodad" 'route add ::/0 via fd00:1::fe' | ip -n "n$1" -batch -; }

step 'a server has only IPv6, and its pods reach an outside host'
boot 1 && add_ipv6 1
ip -n n1 -4 address flush dev eth0
within 10 laptop ssh root@fd00:1::1 true
kagero up root@fd00:1::1
start_database
mkdir outside && echo outside >outside/index.html
ip netns exec laptop busybox httpd -f -p '[fd00:9::2]:8000' -h outside &
outside=$!
within 10 laptop curl -fsS 'http://[fd00:9::2]:8000'
[ "$(kagero compose exec -T db /busybox wget -qO- 'http://[fd00:9::2]:8000')" = outside ]
kill $outside
refused '.pod-cidr. cannot change' kagero up --set pod-cidr=172.28.0.0/16,fd00:42::/56
boot 3
refused 'c: it has no IPv6 address' kagero up c
wipe 1

step 'a name that leads to IPv6 does not shut out a server with only IPv4'
make_laptop "$program" key 'Host both' 'HostName fd00:1::2' 'User root'
boot 2 && add_ipv6 2
within 10 laptop ssh both true
kagero up both
has_setting 2 listen 10.0.0.2:7443
kagero up root@203.0.113.3
ready 2
