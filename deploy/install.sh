#!/bin/sh
# Makes this machine a node of a Kagero cluster: an empty Linux with systemd and root's rights is enough.
#
#   scp kagero deploy/kagero.service deploy/install.sh secret root@10.0.0.1:
#   ssh root@10.0.0.1 sh install.sh --seeds 10.0.0.1,10.0.0.2,10.0.0.3
#
# Run it again to install another program or setting; other settings stay. A node that runs uses them after its next start.
# Restart one node after the other (`kagero roll`), so that the API stays up.
# `kagero uninstall` removes everything again.

# Without -f, an address in brackets would be a pattern for file names.
set -euf

usage() {
  cat <<'END'
Usage: sh install.sh --seeds ADDRESS,… [options]

  --seeds ADDRESS,…    the first nodes of the cluster, the same on all machines (port 7443 if none is given;
                       IPv6 with a port: [2001:db8::1]:7443)
  --address IP         this machine's address; default: the one among the seeds, otherwise its first one
  --secret FILE        the cluster's secret, from `kagero secret`; default: the one that is installed, otherwise ./secret
  --secret VAULT       or where the node reads it with this machine's identity, so that it is on no disk: azure://VAULT/NAME,
                       aws://REGION/NAME or gcp://PROJECT/NAME. Later runs keep this
  --token FILE         instead of the secret: a join token, from `kagero token`; such a node only runs pods; default: the one
                       that is installed, if there is no secret. With -, it is read from standard input
  --set 'KEY: VALUE'   one more line of config.yaml; may be repeated. Settings of earlier runs stay
  --config FILE        instead of --seeds, --address and --set: the whole config.yaml. The script does not wait for the cluster then
  --no-start           only install
  --no-doctor          do not check the machine with `kagero doctor` at the end. Its findings never change the exit code
  --restart            also restart a node that runs; on one machine at a time, so that the API stays up
END
}

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

# Always by its path: on RHEL and its kin, sudo leaves this folder out of root's PATH.
program=/usr/local/bin/kagero
here=$(cd "$(dirname "$0")" && pwd)
seeds='' address='' secret='' token='' whole='' more='' start=yes restart=no doctor=yes
while [ $# -gt 0 ]; do
  case $1 in
    --seeds | --address | --secret | --token | --set | --config)
      [ $# -ge 2 ] || fail "$1 needs a value"
      case $1 in
        --seeds) seeds=$2 ;;
        --address) address=$2 ;;
        --secret) secret=$2 ;;
        --token) token=$2 ;;
        --config) whole=$2 ;;
        --set) more="$more$2
" ;;
      esac
      shift ;;
    --no-start) start=no ;;
    --no-doctor) doctor=no ;;
    --restart) restart=yes ;;
    -h | --help) usage; exit 0 ;;
    *) usage >&2; fail "unknown option $1" ;;
  esac
  shift
done

[ "$(id -u)" = 0 ] || fail 'run it as root'
[ -n "$seeds$whole" ] || { usage >&2; exit 2; }
[ -z "$whole" ] || [ -z "$seeds$address$more" ] || fail '--config has all settings: use it without --seeds, --address and --set'
if [ "$token" = - ]; then
  token_text=$(cat)
  [ -n "$token_text" ] || fail '--token -: standard input has no token'
fi

# Prints HOST:PORT, with an IPv6 address in brackets. A port that the address has stays.
with_port() { # address, port
  case $1 in
    \[*\]:*) echo "$1" ;;
    \[*\]) echo "$1:$2" ;;
    *:*:*) echo "[$1]:$2" ;;
    *:*) echo "$1" ;;
    *) echo "$1:$2" ;;
  esac
}

# Prints HOST:PORT for YAML, where a bracket would begin a list.
quoted() {
  case $1 in
    \[*) echo "\"$1\"" ;;
    *) echo "$1" ;;
  esac
}

# Prints this machine's address among the seeds, otherwise its first one; with IPv6 seeds, its first IPv6 address.
own_address() {
  first=''
  for candidate in $(hostname -I 2>/dev/null); do
    case " $(echo "$all" | tr -d '"' | tr 'A-F' 'a-f')" in
      *" $(with_port "$candidate" '')"*) echo "$candidate"; return ;;
      ' ['*) [ "${candidate#*:}" != "$candidate" ] || continue ;;
    esac
    first=${first:-$candidate}
  done
  echo "$first"
}

all=''
for seed in $(echo "$seeds" | tr ',' ' '); do
  all="$all${all:+, }$(quoted "$(with_port "$seed" 7443)")"
done
address=${address:-$(own_address)}
[ -n "$address$whole" ] || fail "this machine has no address of the seeds' family yet; name it with --address"
api=$(with_port "$address" 6443)

# Copies a file if it differs. Sets `changed`.
changed=no
put() { # mode, source, destination
  if ! cmp -s "$2" "$3"; then
    mkdir -p "$(dirname "$3")"
    # Another file takes its place at once: the running program keeps its own.
    install -m "$1" "$2" "$3.new"
    # Otherwise a power cut could leave the file empty, and the node could not start.
    sync "$3.new"
    mv "$3.new" "$3"
    sync "$(dirname "$3")"
    echo "installed $3"
    changed=yes
  fi
}

[ -f "$here/kagero" ] || [ -x $program ] || fail "the binary is missing: $here/kagero"
if [ -f "$here/kagero" ]; then
  # Tried at its destination, because this folder may not allow programs.
  trial=$program.new
  install -D -m 0755 "$here/kagero" $trial
  answer=$($trial --help 2>&1) || {
    rm $trial
    fail "the binary does not run here; use the archive for $(uname -m): $answer"
  }
  rm $trial
  put 0755 "$here/kagero" $program
fi

# deploy/package.sh packs the same two files. The node does not read them, so they need no restart.
mkdir -p /etc/sysctl.d /etc/needrestart/conf.d
cat > /etc/sysctl.d/99-zz-kagero.conf <<'END'
# Pods need forwarding. Upgrades of packages apply all files of this folder again, and the last name wins.
net.ipv4.ip_forward = 1
END
cat > /etc/needrestart/conf.d/kagero.conf <<'END'
# Upgrades of packages would restart all nodes together. Use `kagero roll`.
$nrconf{override_rc}{qr(^kagero)} = 0;
END

umask 077
mkdir -p /etc/kagero
if [ -z "$secret$token" ] && [ -f /etc/kagero/config.yaml ]; then
  secret=$(sed -n "s|^secret: *[\"']*\([a-z]*://[^\"' ]*\).*|\1|p" /etc/kagero/config.yaml)
fi
# The file beside this script may be from before `kagero secret rotate`, so it never replaces what is installed.
if [ -z "$secret$token" ] && [ ! -f /etc/kagero/secret ]; then
  if [ -f /etc/kagero/token ]; then
    token=/etc/kagero/token
  elif [ -f "$here/secret" ]; then
    secret=$here/secret
  fi
fi
place=/etc/kagero/secret
identity="secret: $place"
if [ -n "$token" ]; then
  if [ "$token" = - ]; then
    token=/etc/kagero/token.input
    (umask 077 && printf '%s\n' "$token_text" >"$token")
  fi
  put 0600 "$token" /etc/kagero/token
  rm -f /etc/kagero/token.input
  identity='token: /etc/kagero/token'
  [ ! -f /etc/kagero/secret ] || echo 'this machine still has the secret of the whole cluster: rm /etc/kagero/secret' >&2
elif [ "${secret#*://}" != "$secret" ]; then
  place=$secret
  identity="secret: $place"
  [ ! -f /etc/kagero/secret ] || echo 'the secret is still on this disk. When the node runs with the vault: rm /etc/kagero/secret' >&2
elif [ -n "$secret" ]; then
  put 0600 "$secret" /etc/kagero/secret
elif [ ! -f /etc/kagero/secret ]; then
  fail 'the cluster has no secret yet: make one with `kagero secret > secret`, the same for all machines'
fi

# Settings that an earlier run or a person has written stay, unless this run has them, too.
kept=''
if [ -f /etc/kagero/config.yaml ]; then
  own="secret token listen api seeds $(printf '%s' "$more" | sed -n 's/^\([a-z][a-z-]*\):.*/\1/p' | tr '\n' ' ')"
  kept=$(awk -v own="$own" '
    BEGIN { count = split(own, names, " "); for (i = 1; i <= count; i++) is_own[names[i]] = 1 }
    /^(#|$)/ { next }
    /^[a-z]/ { name = $0; sub(/:.*/, "", name); stays = !(name in is_own) }
    stays' /etc/kagero/config.yaml)
fi

config=$(mktemp)
trap 'rm -f "$config"' EXIT
cat > "$config" <<END
# Written by install.sh. When it is run again, it keeps the settings that it is not told to change.
$identity
listen: $(quoted "$(with_port "$address" 7443)")
api: $(quoted "$api")
seeds: [$all]
$more$kept
END
put 0600 "${whole:-$config}" /etc/kagero/config.yaml
[ ! -f "$here/kagero.service" ] || put 0644 "$here/kagero.service" /etc/systemd/system/kagero.service

# The check comes last, when the other seeds answer, and also if the node fails to start.
check_machine() {
  $program doctor 2>&1 || echo "fix what the lines above name, then check again with: $program doctor"
}
[ $doctor = no ] || trap 'rm -f "$config"; check_machine' EXIT

if [ $start = no ] || [ ! -d /run/systemd/system ]; then
  echo "not started; start it with: $program run --config /etc/kagero/config.yaml"
  exit 0
fi
systemctl daemon-reload
systemctl enable --quiet kagero
if [ $restart = yes ]; then
  systemctl restart kagero
elif [ $changed = yes ] && systemctl is-active --quiet kagero; then
  echo 'the node that runs here goes on with its earlier program and settings. Restart one node after the other, from your machine:'
  echo "  kagero roll 'ssh root@\$ADDRESS systemctl restart kagero' --secret secret --api $(quoted "$api")"
  exit 0
else
  systemctl start kagero
fi

if [ -n "$token$whole" ]; then
  echo 'started; `kubectl get nodes` shows it when it has joined'
  exit 0
fi

# The node is ready when it has found or formed its cluster, for which the other seeds must run too.
for second in $(seq 60); do
  if $program status --server "https://$api" --secret "$place" >/dev/null 2>&1; then
    echo "joined after $second s:"
    $program status --server "https://$api" --secret "$place"
    exit 0
  fi
  sleep 1
done
echo 'the node runs, but is in no cluster yet: do all seeds run, and reach each other at port 7443? See: journalctl -u kagero'
