#!/bin/sh
# deploy/package.sh [linux-amd64|linux-arm64|macos-arm64]…: builds and packs the program, by default for this machine.
# Each gets an archive, and Linux also a Debian package. They go to target/package or KAGERO_PACKAGES, with SHA256SUMS.
#
#   deploy/package.sh linux-amd64 linux-arm64 macos-arm64     # on any Linux; cross.sh says what it installs
#   KAGERO=target/release/kagero deploy/package.sh            # packs a program that is already built; needs cargo, for the licences
set -eu
umask 022
cd "$(dirname "$0")/.."

# The oldest that looks names up without further libraries, which the image `kagero.dev/self` would lack.
glibc=2.34
packages=${KAGERO_PACKAGES:-target/package}
fail() { echo "package.sh: $*" >&2; exit 1; }

case $(uname -m) in
  x86_64) own=linux-amd64 ;;
  aarch64) own=linux-arm64 ;;
  *) own=$(uname -m) ;;
esac
[ $# -gt 0 ] || set -- "$own"
if [ $# -gt 1 ]; then
  for platform; do deploy/package.sh "$platform"; done
  exit
fi
platform=$1 processor=${1#*-}
case $platform in
  linux-amd64) target=x86_64-unknown-linux-gnu suffix=.$glibc ;;
  linux-arm64) target=aarch64-unknown-linux-gnu suffix=.$glibc ;;
  macos-arm64) target=aarch64-apple-darwin suffix= ;;
  *) fail "no package for $platform: choose linux-amd64, linux-arm64 or macos-arm64" ;;
esac

if [ -n "${KAGERO:-}" ]; then
  [ "$platform" = "$own" ] || fail "KAGERO must name a program for this machine, so unset it for $platform"
  program=$KAGERO version=$("$KAGERO" version | cut -d ' ' -f 2)
  [ -n "$version" ] || fail "$KAGERO names no version; set KAGERO to a program that runs on this machine"
else
  # A folder for each, because their compilers may differ.
  built=${CARGO_TARGET_DIR:-target}/cross/$platform
  if [ "$platform" = macos-arm64 ]; then
    set -- -L "framework=$PWD/deploy/macos"
  else
    # A node's functions must lie side by side, or it keeps most of the program in memory. cargo-zigbuild sets that variable.
    mkdir -p "$built"
    rustc -O --edition 2024 src/link_order.rs -o "$built/link-order"
    cat > "$built/linker" <<END
#!/bin/sh
exec "\$(dirname "\$0")/link-order" --zig "\$CARGO_TARGET_$(echo "$target" | tr a-z- A-Z_)_LINKER" "\$@"
END
    chmod +x "$built/linker"
    set -- -C "linker=$(realpath "$built/linker")"
    # For tests/tools/link-order.
    [ -z "${KAGERO_SYMBOLS:-}" ] || set -- "$@" -C strip=none
  fi
  deploy/cross.sh "$target" cargo-zigbuild rustc --locked --profile dist --target "$target$suffix" --target-dir "$built" --bin kagero -- "$@"
  program=$built/$target/dist/kagero version=$(cargo pkgid --locked kagero | sed 's/.*[@#]//')
fi
# For dpkg, only `~` puts 0.2.0-rc.1 before 0.2.0.
debian_version=$(echo "$version" | sed 's/-/~/')
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

# Moves what was made to the others of this version.
publish() {
  mkdir -p "$packages"
  mv "$out"/kagero* "$packages/"
  (cd "$packages" && sha256sum -- kagero[-_]"$version"[-_]* > SHA256SUMS)
  ls -l "$packages"
}

mkdir "$out/archive"
install -m 0755 "$program" "$out/archive/kagero"
deploy/licenses.sh "$target" > "$out/archive/kagero-licenses.txt"
mkdir "$out/archive/manual"
cp -R deploy/README.md deploy/CHANGELOG.md deploy/docs deploy/manifests "$out/archive/manual/"
if [ "$platform" != macos-arm64 ]; then
  install -m 0755 deploy/install.sh "$out/archive/"
  install -m 0644 deploy/kagero.service deploy/config.yaml "$out/archive/"
fi
# Not the folder itself: tar would give the mode and owner of an entry `.` to the folder in which the archive is unpacked.
(cd "$out/archive" && tar --owner 0 --group 0 -czf "../kagero-$version-$platform.tar.gz" -- ./*)
if [ "$platform" = macos-arm64 ]; then
  publish
  exit
fi

mkdir -p "$out/root/DEBIAN" "$out/root/etc/kagero"
# The unit names /usr/local/bin, which belongs to the machine's owner; packages use /usr/bin.
install -D -m 0755 "$program" "$out/root/usr/bin/kagero"
mkdir -p "$out/root/lib/systemd/system"
sed 's|/usr/local/bin/kagero|/usr/bin/kagero|' deploy/kagero.service > "$out/root/lib/systemd/system/kagero.service"
install -m 0600 deploy/config.yaml "$out/root/etc/kagero/config.yaml"
install -D -m 0644 "$out/archive/kagero-licenses.txt" "$out/root/usr/share/doc/kagero/copyright"
cp -R "$out/archive/manual" "$out/root/usr/share/doc/kagero/"
cat > "$out/root/DEBIAN/control" <<END
Package: kagero
Version: $debian_version
Architecture: $processor
Depends: libc6 (>= $glibc)
Maintainer: The Kagero authors <kagero@localhost>
Section: admin
Priority: optional
Description: small container orchestrator with Kubernetes' API
 One program for every node; its control plane lives in memory.
 Put the cluster's secret into /etc/kagero/secret, edit /etc/kagero/config.yaml,
 then: systemctl enable --now kagero
END
echo /etc/kagero/config.yaml > "$out/root/DEBIAN/conffiles"
# install.sh holds the text of these files, because it is also copied to machines alone.
for file in /etc/sysctl.d/99-zz-kagero.conf /etc/needrestart/conf.d/kagero.conf; do
  sed -n "\|^cat > $file |,/^END/p" deploy/install.sh | sed '1d;$d' > "$out/text"
  install -D -m 0644 "$out/text" "$out/root$file"
  echo "$file" >> "$out/root/DEBIAN/conffiles"
done
cat > "$out/root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  # No restart, because all machines may get the upgrade at the same time.
  if systemctl is-active --quiet kagero; then
    echo 'kagero: the node goes on with its earlier program. Restart one node after the other: kagero roll --help'
  fi
fi
END
cat > "$out/root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
# An upgrade keeps the pods.
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then /usr/bin/kagero uninstall --keep-data; fi
END
chmod 0755 "$out/root/DEBIAN/postinst" "$out/root/DEBIAN/prerm"
dpkg-deb --root-owner-group -Zgzip --build "$out/root" "$out/kagero_${version}_$processor.deb" >/dev/null
publish
