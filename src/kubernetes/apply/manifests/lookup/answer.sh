#!/bin/sh
# answer.sh KEY: answers one HTTP request from the files beside it. Other pods may reach the port, so a path begins with KEY.
here=${0%/*} is_discovery=
read -r _ target _ || exit
while read -r header && [ ${#header} -gt 1 ]; do
  case $header in Accept:*apidiscovery*) is_discovery=yes ;; esac
done
path=${target%%\?*}
case $path in
  *"/../"* | *"/..") exit ;;
  "/$1"/*) path=${path#"/$1"} ;;
  *) exit ;;
esac
# For a kind that is not served, Helm asks for `/api` or `/api/NAME`.
[ "$path" != /api ] || [ -n "$is_discovery" ] || exec cat "$here/absent"
if [ -f "$here/answers$path/%" ]; then
  echo "$path" >>"$here/given"
  exec cat "$here/answers$path/%"
fi
case $path in
  /apis/*/*/*) exec cat "$here/absent" ;;
  /apis/*/*) exec cat "$here/no-kinds" ;;
  *) exec cat "$here/absent" ;;
esac
